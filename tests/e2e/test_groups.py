"""Hosts with dotted names and settings by group: reservations, crun as a second runtime, and containerd's drop-ins."""

import json
from base64 import b64decode
from ipaddress import IPv4Network
from typing import Any

import pytest
import yaml
from pyrage import x25519  # type: ignore[import-untyped]

from kbootstrap.lab.spec import Options, standard
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory, wait_until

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
def bed(beds: BedFactory) -> Bed:
    bed = beds(SPEC, {"groups": GROUPS, "backup": {"recipients": [str(KEY.to_public())]}})
    hosts = yaml.safe_load(bed.inventory.read_text())["hosts"]
    bed.change({"hosts": {"cp1": None, "w1": None, CP1: hosts["cp1"], W1: hosts["w1"]}})
    bed.run("up").expect()
    return bed


def reserved(bed: Bed, node: str) -> tuple[int, int]:
    """Return the millicores and MiB that a node's allocatable lacks, without the eviction threshold of 100 MiB."""
    status = json.loads(bed.kubectl(f"get node {node} --output=json"))["status"]
    capacity, allocatable = status["capacity"], status["allocatable"]
    cpu = [int(one["cpu"][:-1]) if "m" in one["cpu"] else 1000 * int(one["cpu"]) for one in (capacity, allocatable)]
    memory = [int(one["memory"].removesuffix("Ki")) for one in (capacity, allocatable)]
    return cpu[0] - cpu[1], (memory[0] - memory[1]) // 1024 - 100


def handlers(bed: Bed, host: str) -> set[str]:
    return set(json.loads(bed.ssh(host, "crictl info"))["config"]["containerd"]["runtimes"])


def test_groups_have_their_own_reservations(bed: Bed) -> None:
    bed.note(f"reserved: {reserved(bed, CP1)} on {CP1}, {reserved(bed, W1)} on {W1}")
    assert bed.ready_nodes() == [CP1, W1]
    assert reserved(bed, W1) == (500, 2048)
    assert min(reserved(bed, CP1)) >= 250
    weights = bed.on_all("systemctl show --property=CPUWeight --value system.slice")
    assert list(weights.values()) == ["1000", "[not set]"]
    assert bed.plan() == {}


def test_a_pod_runs_in_crun_on_the_node_that_has_it(bed: Bed) -> None:
    image = bed.ssh("w1", r"sed -n 's/^ *sandbox = .\(.*\).$/\1/p' /etc/containerd/config.toml")
    spec: dict[str, Any] = {"spec": {"runtimeClassName": "crun"}}
    bed.kubectl(f"run in-crun --image={image} --overrides='{json.dumps(spec)}'")
    bed.ssh("cp1", "kubectl wait --for=condition=Ready pod/in-crun --timeout=50s || { kubectl describe pod; false; }")
    assert bed.kubectl("get pod in-crun --output=jsonpath={.spec.nodeName}") == W1
    assert (
        bed.ssh("w1", "cat /run/containerd/io.containerd.runtime.v2.task/k8s.io/*/runtime").count("/usr/bin/crun") == 2
    )
    assert handlers(bed, "cp1") == {"runc"}


def test_a_missing_binary_and_a_broken_drop_in_are_refused(bed: Bed) -> None:
    bed.ssh("w1", f"mv /usr/bin/crun /root; mkdir -p /etc/containerd/conf.d; echo '[broken' >{DROP_IN}")
    outcome = bed.run("up")
    bed.ssh("w1", f"mv /root/crun /usr/bin; rm {DROP_IN}")
    assert outcome.code != 0
    outcome.expect(outcome.code, "/usr/bin/crun", DROP_IN, "nothing was changed")


def test_a_drop_in_is_loaded(bed: Bed) -> None:
    bed.ssh("w1", f"cat >{DROP_IN}", stdin=OTHER_RUNTIME)
    bed.run("up", "--limit", W1).expect()
    assert handlers(bed, "w1") == {"runc", "crun", "other"}
    bed.run("verify").expect()


def test_everything_is_removed_again(bed: Bed) -> None:
    bed.ssh("w1", f"rm {DROP_IN}")
    bed.change({"groups": {"big": {"containerd": None}}})
    bed.run("up").expect()
    assert handlers(bed, "w1") == {"runc"}
    assert bed.kubectl("get runtimeclass --output=name") == ""
    assert "crun" not in bed.kubectl("get nodes --show-labels")
    assert "Running" in bed.kubectl("get pod in-crun")
    bed.kubectl("delete pod in-crun --timeout=40s")
    bed.change({"groups": {"big": None}})  # only now: a restarted kubelet would reject the pod for its node selector
    bed.run("up").expect()
    wait_until(lambda: 0 < reserved(bed, W1)[0] < 250, seconds=30, what="the worker has the default reservation")
    bed.note(f"reserved by default on {W1}: {reserved(bed, W1)}")


def test_a_restore_to_bare_hosts_keeps_the_reservations(bed: Bed) -> None:
    before = reserved(bed, CP1)
    bed.run("backup", "run").expect(0, "cp1-rack-1-example-com")
    copies = bed.directory / "copies"
    copies.mkdir()
    for name in bed.ssh("cp1", f"cd {BACKUPS}; ls *.json *.tar.age").split():
        (copies / name).write_bytes(b64decode(bed.ssh("cp1", f"base64 {BACKUPS}/{name}")))
    key = bed.directory / "key"
    key.touch(0o600)
    key.write_text(str(KEY))
    bed.run("reset", "--yes").expect()
    bed.ssh("cp1", "test ! -e /var/lib/kbootstrap/reservations")
    bed.run("restore", "latest", "--from", str(copies), "--identity", str(key), "--yes").expect()
    assert "systemReserved" in bed.ssh("cp1", "cat /var/lib/kubelet/config.yaml")
    assert reserved(bed, CP1) == before
    assert bed.plan() == {}
