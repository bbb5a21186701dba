"""One cluster of an amd64 Debian control plane, an emulated arm64 worker and a dnf worker, with settings by group."""

import json
from ipaddress import IPv4Network

import pytest

from kbootstrap.events import ignore
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.lab.spec import Hardware, standard
from kbootstrap.model.load import load_inventory
from kbootstrap.probes.cluster.image import serve_image
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import DEFAULT, NEWER
from tests.support.e2e.waiting import wait_until

ARCHITECTURES = {"cp1": "amd64", "w1": "arm64", "w2": "amd64"}
GROUPS = {
    "arm": {"hosts": ["w1"], "kubelet": {"config": {"maxPods": 30}}},
    "rocky": {
        "hosts": ["w2"],
        "kubelet": {"config": {"maxPods": 60}},
        "host": {"firewall": "manage", "selinux": "permissive"},
    },
}
EMULATED = {"timeouts": {"scale": 8}, "failover": {"timing": "upstream"}}
"""The settings that docs/how-to/lab.md gives for emulated CPUs."""
SECONDS = 3600
"""Timeout for a command. The worker is emulated, and the first run builds its binaries."""


@pytest.fixture(scope="module")
def mixed(testbeds: TestbedFactory) -> Testbed:
    subnet = IPv4Network("198.18.164.0/24")
    spec = standard(name=f"{PREFIX}arm64", subnet=subnet, control_planes=1, workers=2, like=["w2=rhel"])
    worker = spec.hosts["w1"].model_copy(update={"vm": Hardware(memory=2048, arch="arm64")})
    settings = {**EMULATED, "groups": GROUPS}
    testbed = testbeds(spec.model_copy(update={"hosts": {**spec.hosts, "w1": worker}}), settings)
    testbed.ssh("w2", "systemctl start firewalld; nm-online --wait-for-startup --quiet")
    testbed.run("up", timeout=SECONDS).expect()
    return testbed


def node_info(testbed: Testbed, key: str) -> dict[str, str]:
    nodes = json.loads(testbed.kubectl("get nodes --output=json"))["items"]
    return {node["metadata"]["name"]: node["status"]["nodeInfo"][key] for node in nodes}


def require_traffic(testbed: Testbed) -> None:
    """Start a pod on each node, and have the one on arm64 and the others ask each other for their names."""
    cluster = load_inventory(testbed.inventory)
    with connect_reachable(cluster) as (connections, _), serve_image(cluster, connections, ignore) as image:
        for connection in connections.values():
            image.import_on(connection)
    for node in ARCHITECTURES:
        placement = json.dumps({"spec": {"nodeName": node, "tolerations": [{"operator": "Exists"}]}})
        testbed.kubectl(f"run on-{node} --image={image.reference} --overrides='{placement}' -- netexec")
    ready = "kubectl wait --for=condition=Ready pods --all --timeout=600s || { kubectl describe pods; false; }"
    testbed.ssh("cp1", ready, timeout=660)
    pods = json.loads(testbed.kubectl("get pods --output=json"))["items"]
    addresses = {pod["spec"]["nodeName"]: pod["status"]["podIP"] for pod in pods}
    for source, target in (("w1", "cp1"), ("cp1", "w1"), ("w1", "w2"), ("w2", "w1")):
        dial = f"dial?request=hostname&protocol=http&host={addresses[target]}&port=8080"
        request = f"curl --silent --max-time 20 'http://{addresses[source]}:8080/{dial}'"
        wait_until(
            lambda request=request, target=target: f'["on-{target}"]' in testbed.ssh("cp1", request, check=False),
            seconds=120,
            what=f"the pod on {source} reaches the one on {target}",
        )
    testbed.ssh("cp1", "kubectl delete pods --all --grace-period=1", timeout=300)


def test_the_nodes_are_ready_with_the_settings_of_their_groups(mixed: Testbed) -> None:
    assert node_info(mixed, "architecture") == ARCHITECTURES
    assert mixed.ssh("w1", "stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs"
    assert "libseccomp" in mixed.ssh("w1", "/opt/kbootstrap/runc/current/runc --version")
    pods = "get nodes cp1 w1 w2 --output=jsonpath={..capacity.pods}"
    assert mixed.kubectl(pods).split() == ["110", "30", "60"]
    mixed.require_converged()


def test_pods_reach_each_other_across_architectures(mixed: Testbed) -> None:
    require_traffic(mixed)


def test_both_architectures_are_upgraded(mixed: Testbed) -> None:
    assert set(node_info(mixed, "kubeletVersion").values()) == {f"v{DEFAULT}"}
    mixed.note(mixed.run("upgrade", "--to", NEWER, "--no-probes", "--no-verify", timeout=SECONDS).expect().timing)
    assert node_info(mixed, "kubeletVersion") == dict.fromkeys(ARCHITECTURES, f"v{NEWER}")
    mixed.require_converged()
    require_traffic(mixed)


def test_verify(mixed: Testbed) -> None:
    mixed.note(mixed.run("verify", timeout=SECONDS).expect(0, "tests passed").text)
