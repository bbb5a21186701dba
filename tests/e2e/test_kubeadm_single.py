"""kubeadm clusters with one control-plane host: that of a plain `kubeadm init`, and one with an external etcd."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import standard
from tests.support.e2e import foreign
from tests.support.e2e.applications import deploy
from tests.support.e2e.drilling import REFUSED
from tests.support.e2e.foreign import IDENTITY
from tests.support.e2e.kubeadm import MANIFESTS, ExternalEtcd, OwnNetwork, Plain
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.measured import unnoticed
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

pytestmark = pytest.mark.variant("cluster")


def hosts(testbeds: TestbedFactory, **counts: int) -> Testbed:
    return testbeds(standard(name=f"{PREFIX}single", subnet=IPv4Network("198.18.196.0/24"), control_planes=1, **counts))


def test_a_plain_cluster_without_pod_cidrs_or_kube_proxy_is_adopted(testbeds: TestbedFactory) -> None:
    testbed = foreign.install(OwnNetwork(hosts(testbeds)))
    assert any("without cp1, the API is down" in one for one in foreign.weak_points(testbed))
    testbed.run("adopt", "--yes").expect(REFUSED, "no rehearsed backup")
    foreign.back_up_and_restore_a_secret(testbed)
    deploy(testbed)
    with unnoticed(testbed, "one control-plane host there, back and there"):
        testbed.run("adopt", "--limit", "cp1").expect()
        testbed.run("adopt", "--undo").expect()
        testbed.run("adopt", "--yes", timeout=1500).expect(0, "kbootstrap manages")
    testbed.require_converged()
    assert testbed.kubectl("get nodes -o jsonpath={..podCIDR}") == ""
    assert testbed.ssh("w1", "systemctl show -P LoadState kube-proxy") == "not-found"
    testbed.run("verify").expect()


def test_a_backup_restores_into_another_data_directory_and_onto_bare_hosts(testbeds: TestbedFactory) -> None:
    cluster = Plain(hosts(testbeds, workers=1))
    testbed = foreign.install(cluster)
    testbed.run("backup", "run").expect()
    # What a failed restore by hand leaves.
    testbed.ssh("cp1", f"sed -i 's|path: /var/lib/etcd$|&-restored|' {MANIFESTS}/etcd.yaml")
    testbed.run("restore", *IDENTITY, "--yes", "--no-verify").expect(0, "restored in")
    assert "before-" in testbed.ssh("cp1", "ls /var/lib/etcd-restored")
    foreign.require_intact(testbed)

    kubeconfig = testbed.ssh("cp1", "cat /root/.kube/config")
    subprocess.run(
        ["scp", "-qrF", testbed.lab.ssh_config, "cp1:/var/lib/kbootstrap/backups", testbed.directory], check=True
    )
    testbed.lab.down()
    Lab.up(testbed.spec)
    restore = ("restore", *IDENTITY, "--from", "./backups", "--yes")
    testbed.run(*restore).expect(REFUSED, "remove `cluster.managed_by`")
    testbed.change({"cluster": {"managed_by": None}} | {key: cluster.lab[key] for key in ("kubelet", "kube_proxy")})
    with ThreadPoolExecutor() as pool:  # no registry has the image of the cluster's own pod network
        restored, ready = pool.submit(testbed.run, *restore), "ctr version >/dev/null && echo ready || true"
        wait_until(lambda: restored.done() or all(testbed.on_all(ready).values()), seconds=400, what="containerd runs")
        if not restored.done():
            testbed.import_image(cluster.images()["flannel"], testbed.nodes)
        testbed.note(restored.result().expect(0, "becomes a kbootstrap cluster").timing)
    assert "precious" in testbed.ssh("cp1", "cat >old; kubectl --kubeconfig=old get secrets", stdin=kubeconfig)
    testbed.require_converged()
    foreign.require_intact(testbed)


def test_an_external_etcd_is_restored_and_adopted(testbeds: TestbedFactory) -> None:
    cluster = ExternalEtcd(hosts(testbeds, workers=1, etcd=3))
    testbed = foreign.install(cluster)
    testbed.run("backup", "run").expect()
    foreign.lose_etcd(testbed, cluster.members)
    testbed.note(testbed.run("restore", *IDENTITY, "--yes", "--no-verify").expect(0, "restored in").timing)
    testbed.run("status").expect()
    foreign.require_intact(testbed)
    testbed.run("backup", "export-keys", "--output", str(testbed.directory)).expect()
    testbed.run("backup", "rehearse", *IDENTITY, "--keys", str(*testbed.directory.glob("*-keys-*.tar.age"))).expect()
    testbed.run("adopt", "--yes", timeout=1500).expect(0, "kbootstrap manages")
    testbed.require_converged()
    foreign.require_intact(testbed)
