"""kubeadm clusters with one control-plane host: that of a plain `kubeadm init`, and one with an external etcd."""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import standard
from tests.e2e import foreign
from tests.e2e.applications import deploy
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory, wait_until
from tests.e2e.drilling import REFUSED
from tests.e2e.foreign import IDENTITY
from tests.e2e.kubeadm import MANIFESTS, ExternalEtcd, OwnNetwork, Plain
from tests.e2e.test_adopt import unnoticed

pytestmark = pytest.mark.variant("cluster")


def hosts(beds: BedFactory, **counts: int) -> Bed:
    return beds(standard(name=f"{PREFIX}single", subnet=IPv4Network("198.18.196.0/24"), control_planes=1, **counts))


def test_a_plain_cluster_without_pod_cidrs_or_kube_proxy_is_adopted(beds: BedFactory) -> None:
    bed = foreign.install(OwnNetwork(hosts(beds)))
    assert any("without cp1, the API is down" in one for one in foreign.weak_points(bed))
    bed.run("adopt", "--yes").expect(REFUSED, "no rehearsed backup")
    foreign.back_up_and_restore_a_secret(bed)
    deploy(bed)
    with unnoticed(bed, "one control-plane host there, back and there"):
        bed.run("adopt", "--limit", "cp1").expect()
        bed.run("adopt", "--undo").expect()
        bed.run("adopt", "--yes", timeout=1500).expect(0, "kbootstrap manages")
    bed.require_converged()
    assert bed.kubectl("get nodes -o jsonpath={..podCIDR}") == ""
    assert bed.ssh("w1", "systemctl show -P LoadState kube-proxy") == "not-found"
    bed.run("verify").expect()


def test_a_backup_restores_into_another_data_directory_and_onto_bare_hosts(beds: BedFactory) -> None:
    cluster = Plain(hosts(beds, workers=1))
    bed = foreign.install(cluster)
    bed.run("backup", "run").expect()
    # What a failed restore by hand leaves.
    bed.ssh("cp1", f"sed -i 's|path: /var/lib/etcd$|&-restored|' {MANIFESTS}/etcd.yaml")
    bed.run("restore", *IDENTITY, "--yes", "--no-verify").expect(0, "restored in")
    assert "before-" in bed.ssh("cp1", "ls /var/lib/etcd-restored")
    foreign.require_intact(bed)

    kubeconfig = bed.ssh("cp1", "cat /root/.kube/config")
    subprocess.run(["scp", "-qrF", bed.lab.ssh_config, "cp1:/var/lib/kbootstrap/backups", bed.directory], check=True)
    bed.lab.down()
    Lab.up(bed.spec)
    restore = ("restore", *IDENTITY, "--from", "./backups", "--yes")
    bed.run(*restore).expect(REFUSED, "remove `cluster.managed_by`")
    bed.change({"cluster": {"managed_by": None}} | {key: cluster.lab[key] for key in ("kubelet", "kube_proxy")})
    with ThreadPoolExecutor() as pool:  # no registry has the image of the cluster's own pod network
        restored, ready = pool.submit(bed.run, *restore), "ctr version >/dev/null && echo ready || true"
        wait_until(lambda: restored.done() or all(bed.on_all(ready).values()), seconds=400, what="containerd runs")
        if not restored.done():
            bed.import_image(cluster.images()["flannel"], bed.nodes)
        bed.note(restored.result().expect(0, "becomes a kbootstrap cluster").timing)
    assert "precious" in bed.ssh("cp1", "cat >old; kubectl --kubeconfig=old get secrets", stdin=kubeconfig)
    bed.require_converged()
    foreign.require_intact(bed)


def test_an_external_etcd_is_restored_and_adopted(beds: BedFactory) -> None:
    cluster = ExternalEtcd(hosts(beds, workers=1, etcd=3))
    bed = foreign.install(cluster)
    bed.run("backup", "run").expect()
    foreign.lose_etcd(bed, cluster.members)
    bed.note(bed.run("restore", *IDENTITY, "--yes", "--no-verify").expect(0, "restored in").timing)
    bed.run("status").expect()
    foreign.require_intact(bed)
    bed.run("backup", "export-keys", "--output", str(bed.directory)).expect()
    bed.run("backup", "rehearse", *IDENTITY, "--keys", str(*bed.directory.glob("*-keys-*.tar.age"))).expect()
    bed.run("adopt", "--yes", timeout=1500).expect(0, "kbootstrap manages")
    bed.require_converged()
    foreign.require_intact(bed)
