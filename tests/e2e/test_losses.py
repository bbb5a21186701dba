"""Data loss needs confirmation; drift in the cluster is repaired; add-ons survive the loss of a host with volumes."""

import json
from ipaddress import IPv4Network

import pytest

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.topology import LOCAL, Topology

SHOP = """\
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop}, data: {colour: blue}}
"""
LOSS = "delete Namespace shop with everything in it, its volumes too"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(
        Topology(1, 2, members=1).lab(f"{PREFIX}objects", IPv4Network("198.18.101.0/24")), {**LOCAL.settings}
    )
    (made.directory / "shop.yaml").write_text(SHOP)
    made.write({"manifests": {"shop": "shop.yaml"}})
    made.run("up").expect()
    return made


def test_drift_in_the_cluster_is_repaired(testbed: Testbed) -> None:
    testbed.kubectl("""-n shop patch configmap web --patch='{"data": {"colour": "red"}}'""")
    testbed.kubectl("-n kube-system scale deployment coredns --replicas=1")
    testbed.kubectl("-n kube-system delete service kube-dns")
    testbed.run("plan").expect(CHANGES, "+  colour: blue", "+  replicas: 2", "create Service kube-system/kube-dns")
    testbed.run("up").expect()
    testbed.require_converged()
    testbed.kubectl("-n kube-system delete deployment coredns")
    testbed.run("up").expect()
    assert testbed.kubectl("-n kube-system get deployment coredns --output=jsonpath={.status.readyReplicas}") == "2"


def test_a_namespace_is_deleted_only_when_confirmed(testbed: Testbed) -> None:
    testbed.kubectl("-n shop create configmap by-hand")
    (testbed.directory / "shop.yaml").write_text("")
    testbed.run("up").expect(3, "no Kubernetes objects")
    testbed.write({})
    assert json.loads(testbed.run("plan", "--json").expect(CHANGES).out)["losses"] == [LOSS]
    testbed.run("up", "--yes").expect(0, "Skipped to avoid data loss", LOSS)
    assert testbed.kubectl("-n shop get configmap web by-hand --ignore-not-found --output=name") == "configmap/by-hand"
    testbed.run("plan", "--out", "plan.json").expect(CHANGES, LOSS)
    testbed.run("up", "--plan", "plan.json", "--allow-data-loss").expect(0, "Applied, as confirmed", LOSS)
    assert not testbed.kubectl("get namespace shop --ignore-not-found")
    testbed.require_converged()


def test_an_add_on_gets_new_volumes_for_those_of_a_lost_host(testbed: Testbed) -> None:
    def worker_with_volume() -> str:
        nodes = testbed.kubectl("-n logs get pods logs-0 logs-1 --output=jsonpath={..nodeName}").split()
        return next(name for name in nodes if name not in testbed.control_planes)

    testbed.write({"addons": {"local-path": {}, "logs": {}}})
    testbed.run("up").expect()
    lost = worker_with_volume()
    testbed.lab.reinstall(lost)
    testbed.lab.wait_ssh([lost])
    testbed.run("node", "replace", lost, "--yes", "--no-verify").expect(0, "its add-on gets a new, empty volume")
    lost = worker_with_volume()
    testbed.lab.power_off(lost)
    testbed.run("node", "remove", lost, "--gone", "--yes", "--no-verify").expect(0, f"was on {lost}")
    assert testbed.kubectl("-n logs get statefulset logs --output=jsonpath={.status.readyReplicas}") == "2"
    assert not testbed.plan()
