"""A cluster of Kubernetes 1.29 and etcd 3.5 in kubespray's layout, with an external etcd and encrypted Secrets."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e import foreign
from tests.support.e2e.drilling import REFUSED, drilled
from tests.support.e2e.foreign import IDENTITY
from tests.support.e2e.kubeadm import OLDER, Kubespray, older_apiserver
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory, tmp_path_factory: pytest.TempPathFactory) -> Testbed:
    spec = standard(name=f"{PREFIX}spray", subnet=IPv4Network("198.18.194.0/24"), control_planes=1, workers=1, etcd=2)
    cache = tmp_path_factory.mktemp("cache")
    made = testbeds(spec, None, XDG_CACHE_HOME=str(cache))
    Kubespray(made).create()
    made.kubectl("create secret generic precious --from-literal=key=value")
    older_apiserver(cache)
    return made


def test_discover_and_status_change_no_file(testbed: Testbed) -> None:
    before = foreign.checksums(testbed)
    found = foreign.discover(testbed)
    endpoint = {"mode": "local", "port": 6443}
    assert found["cluster"] == {
        "name": testbed.spec.name,
        "kubernetes": OLDER,
        "managed_by": "kubespray",
        "endpoint": endpoint,
    }
    members = {
        f"etcd-{str(testbed.spec.hosts[name].address).replace('.', '-')}": ["etcd"] for name in ("etcd1", "etcd2")
    }
    roles = {"cp1": ["control-plane", "etcd"], "w1": ["worker"], **members}
    assert {name: host["roles"] for name, host in found["hosts"].items()} == roles
    assert foreign.weak_points(testbed) == [
        "backups: kbootstrap takes none",
        "Kubernetes: 1.29 has had no security fixes since its end of life on 2025-02-28",
    ]
    testbed.run("certs", "check", "--wide").expect(0, "member-cp1.pem")
    testbed.run("adopt", "--dry-run").expect(REFUSED, "kubespray's etcd", f"does not install Kubernetes {OLDER}")
    assert foreign.checksums(testbed) ^ before == set()
    foreign.add_lab_settings(testbed)
    testbed.change({"artifacts": {"source": "cache"}})


def test_encrypted_secrets_are_backed_up_and_restored(testbed: Testbed) -> None:
    foreign.enable_backups(testbed)
    foreign.back_up_and_restore_a_secret(testbed)


def test_a_backup_of_a_dedicated_member_needs_the_exported_keys(testbed: Testbed) -> None:
    testbed.run(
        "backup", "run", "--limit", f"etcd-{str(testbed.spec.hosts['etcd1'].address).replace('.', '-')}"
    ).expect()
    testbed.run("backup", "rehearse", *IDENTITY).expect(9, "export-keys")
    testbed.run("backup", "export-keys", "--output", str(testbed.directory)).expect()
    [export] = testbed.directory.glob("*-keys-*.tar.age")
    testbed.run("backup", "rehearse", *IDENTITY, "--keys", str(export)).expect()


def test_etcd_is_restored_and_recovered(testbed: Testbed) -> None:
    """The newest backup is that of a dedicated member: the hosts still have the keys that it lacks."""
    foreign.lose_etcd(testbed, ["cp1", "etcd1", "etcd2"])
    testbed.note(testbed.run("restore", *IDENTITY, "--yes", "--no-verify").expect(0, "restored in").timing)
    testbed.run("status").expect()
    testbed.kubectl("create configmap later")
    foreign.lose_etcd(testbed, ["cp1", "etcd1"])
    testbed.note(testbed.run("recover", "--yes", "--no-verify").expect(0, "recovered from").timing)
    testbed.kubectl("get configmap later")
    foreign.require_intact(testbed)


def test_status_finds_dropped_pod_traffic(testbed: Testbed) -> None:
    foreign.status_finds_dropped_pod_traffic(testbed)


def test_verify_defrag_and_a_drill(testbed: Testbed) -> None:
    testbed.run("verify").expect()
    testbed.run("etcd", "defrag").expect(0, "defragmented")
    outcome, [result] = drilled(testbed, "etcd-leader-kill")
    assert result["verdict"] in ("passed", "failed"), outcome.text[-4000:]
    assert result["recovery"] is not None
