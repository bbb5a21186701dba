"""Hosts with dotted names and settings by group: reservations, crun as a second runtime, and containerd's drop-ins."""

import json
from base64 import b64decode
from ipaddress import IPv4Network
from typing import Any

import pytest
import yaml
from pyrage import x25519  # type: ignore[import-untyped]

from kbootstrap.lab.spec import Options, standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

# The crun of Debian 12 is too old for containerd 2.
OPTIONS = Options(release="trixie", packages=("crun",))
SUBNET = IPv4Network("198.18.187.0/24")
SPEC = standard(name=f"{PREFIX}group", subnet=SUBNET, control_planes=1, workers=1, options=OPTIONS)
CP1, W1 = "cp1.rack-1.example.com", "w1.rack-2.example.com"
KEY = x25519.Identity.generate()
GROUPS = {
    "control": {"hosts": ["cp*"], "roles": ["worker"]},
    "big": {
        "hosts": ["*.rack-2.example.com"],
        "kubelet": {"config": {"systemReserved": {"cpu": "500m", "memory": "2Gi"}}},
        "containerd": {"runtimes": {"crun": {"binary": "/usr/bin/crun"}}},
        "host": {"journal_max_use": "200M"},
    },
}
BACKUPS = "/var/lib/kbootstrap/backups"
DROP_IN = "/etc/containerd/conf.d/99-other.toml"
OTHER_RUNTIME = """\
version = 3
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.other]
runtime_type = "io.containerd.runc.v2"
options = {BinaryName = "/usr/bin/crun", SystemdCgroup = true}
"""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    testbed = testbeds(SPEC, {"groups": GROUPS, "backup": {"recipients": [str(KEY.to_public())], "schedule": "off"}})
    hosts = yaml.safe_load(testbed.inventory.read_text())["hosts"]
    testbed.change({"hosts": {"cp1": None, "w1": None, CP1: hosts["cp1"], W1: hosts["w1"]}})
    testbed.run("up").expect()
    return testbed


def reserved(testbed: Testbed, node: str) -> tuple[int, int]:
    """Return the millicores and MiB that a node's allocatable lacks, without the eviction threshold of 100 MiB."""
    status = json.loads(testbed.kubectl(f"get node {node} --output=json"))["status"]
    capacity, allocatable = status["capacity"], status["allocatable"]
    cpu = [int(one["cpu"][:-1]) if "m" in one["cpu"] else 1000 * int(one["cpu"]) for one in (capacity, allocatable)]
    memory = [int(one["memory"].removesuffix("Ki")) for one in (capacity, allocatable)]
    return cpu[0] - cpu[1], (memory[0] - memory[1]) // 1024 - 100


def handlers(testbed: Testbed, host: str) -> set[str]:
    return set(json.loads(testbed.ssh(host, "crictl info"))["config"]["containerd"]["runtimes"])


def test_groups_have_their_own_reservations(testbed: Testbed) -> None:
    testbed.note(f"reserved: {reserved(testbed, CP1)} on {CP1}, {reserved(testbed, W1)} on {W1}")
    assert testbed.ready_nodes() == [CP1, W1]
    assert reserved(testbed, W1) == (500, 2048)
    assert min(reserved(testbed, CP1)) >= 250
    weights = testbed.on_all("systemctl show --property=CPUWeight --value system.slice")
    assert list(weights.values()) == ["1000", "[not set]"]
    assert testbed.plan() == {}


def test_a_pod_runs_in_crun_on_the_node_that_has_it(testbed: Testbed) -> None:
    image = testbed.ssh("w1", r"sed -n 's/^ *sandbox = .\(.*\).$/\1/p' /etc/containerd/config.toml")
    spec: dict[str, Any] = {"spec": {"runtimeClassName": "crun"}}
    testbed.kubectl(f"run in-crun --image={image} --overrides='{json.dumps(spec)}'")
    testbed.ssh(
        "cp1", "kubectl wait --for=condition=Ready pod/in-crun --timeout=50s || { kubectl describe pod; false; }"
    )
    assert testbed.kubectl("get pod in-crun --output=jsonpath={.spec.nodeName}") == W1
    assert (
        testbed.ssh("w1", "cat /run/containerd/io.containerd.runtime.v2.task/k8s.io/*/runtime").count("/usr/bin/crun")
        == 2
    )
    assert handlers(testbed, "cp1") == {"runc"}


def test_a_missing_binary_and_a_broken_drop_in_are_refused(testbed: Testbed) -> None:
    testbed.ssh("w1", f"mv /usr/bin/crun /root; mkdir -p /etc/containerd/conf.d; echo '[broken' >{DROP_IN}")
    outcome = testbed.run("up")
    testbed.ssh("w1", f"mv /root/crun /usr/bin; rm {DROP_IN}")
    assert outcome.code != 0
    outcome.expect(outcome.code, "/usr/bin/crun", DROP_IN, "nothing was changed")


def test_a_drop_in_is_loaded(testbed: Testbed) -> None:
    testbed.ssh("w1", f"cat >{DROP_IN}", stdin=OTHER_RUNTIME)
    testbed.run("up", "--limit", W1).expect()
    assert handlers(testbed, "w1") == {"runc", "crun", "other"}
    testbed.run("verify").expect()


def test_everything_is_removed_again(testbed: Testbed) -> None:
    testbed.ssh("w1", f"rm {DROP_IN}")
    testbed.change({"groups": {"big": {"containerd": None}}})
    testbed.run("up").expect()
    assert handlers(testbed, "w1") == {"runc"}
    assert testbed.kubectl("get runtimeclass --output=name") == ""
    assert "crun" not in testbed.kubectl("get nodes --show-labels")
    assert "Running" in testbed.kubectl("get pod in-crun")
    testbed.kubectl("delete pod in-crun --timeout=40s")
    testbed.change(
        {"groups": {"big": None}}
    )  # only now: a restarted kubelet would reject the pod for its node selector
    testbed.run("up").expect()
    wait_until(lambda: 0 < reserved(testbed, W1)[0] < 250, seconds=30, what="the worker has the default reservation")
    testbed.note(f"reserved by default on {W1}: {reserved(testbed, W1)}")


def test_a_restore_to_bare_hosts_keeps_the_reservations(testbed: Testbed) -> None:
    before = reserved(testbed, CP1)
    testbed.run("backup", "run").expect(0, "cp1-rack-1-example-com")
    copies = testbed.directory / "copies"
    copies.mkdir()
    for name in testbed.ssh("cp1", f"cd {BACKUPS}; ls *.json *.tar.age").split():
        (copies / name).write_bytes(b64decode(testbed.ssh("cp1", f"base64 {BACKUPS}/{name}")))
    key = testbed.directory / "key"
    key.touch(0o600)
    key.write_text(str(KEY))
    testbed.run("reset", "--yes").expect()
    testbed.ssh("cp1", "test ! -e /var/lib/kbootstrap/reservations")
    testbed.run("restore", "latest", "--from", str(copies), "--identity", str(key), "--yes").expect()
    assert "systemReserved" in testbed.ssh("cp1", "cat /var/lib/kubelet/config.yaml")
    assert reserved(testbed, CP1) == before
    assert testbed.plan() == {}
