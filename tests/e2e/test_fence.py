"""A StatefulSet's pod leaves a fenced host within a minute, and never runs twice."""

import json
import time
from collections.abc import Iterator

import pytest

from kbootstrap.facts.kubernetes.nodes import OUT_OF_SERVICE
from kbootstrap.lab import network
from tests.support.e2e.testbed import SLOWDOWN, Testbed
from tests.support.e2e.waiting import wait_until

MOVE_SECONDS = 60

STATEFUL_SET = """\
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: fenced}
spec:
  selector: {matchLabels: {app: fenced}}
  template:
    metadata: {labels: {app: fenced}}
    spec:
      containers: [{name: main, image: "IMAGE", imagePullPolicy: IfNotPresent, args: [-dns.port=15353]}]
"""


@pytest.fixture(scope="module")
def testbed(drills_journey: Testbed) -> Iterator[Testbed]:
    testbed = drills_journey
    inventory = testbed.inventory.read_text()
    image = testbed.kubectl("-n kube-system get deployment coredns --output=jsonpath='{..image}'")
    testbed.ssh("cp1", "kubectl apply --filename=-", stdin=STATEFUL_SET.replace("IMAGE", image))
    wait_until(lambda: bool(running_on(testbed)), seconds=90, what="the pod runs")
    yield testbed
    testbed.inventory.write_text(inventory)
    testbed.kubectl("delete statefulset fenced --wait=false")


def running_on(testbed: Testbed) -> str:
    selectors = "--selector=app=fenced --field-selector=status.phase=Running"
    return testbed.kubectl(f"get pods {selectors} --output=jsonpath='{{.items[*].spec.nodeName}}'")


def is_tainted(testbed: Testbed, host: str) -> bool:
    return OUT_OF_SERVICE.key in testbed.kubectl(f"get node {host} --output=jsonpath='{{.spec.taints}}'")


def findings(testbed: Testbed) -> list[str]:
    return [problem["code"] for problem in json.loads(testbed.run("status", "--json").out)["problems"]]


def set_power(testbed: Testbed, turn_off: str = "") -> None:
    off, status = (f"kbootstrap lab power-{verb} {{host}} --name {testbed.spec.name}" for verb in ("off", "status"))
    testbed.change({"power": {"turn_off": turn_off or off, "status": status}})


def fence_and_return(testbed: Testbed, host: str) -> None:
    set_power(testbed)
    began = time.monotonic()
    try:
        testbed.note(testbed.run("node", "fence", host, "--yes").expect(0, "default/fenced-0", "is fenced").timing)
        assert not testbed.lab.is_on(host)
        wait_until(lambda: running_on(testbed) not in ("", host), seconds=MOVE_SECONDS, what="the pod runs elsewhere")
        seconds = time.monotonic() - began
    finally:
        testbed.lab.power_off(host)
        testbed.lab.power_on(host)
        testbed.lab.wait_ssh([host])
        found, resumed = findings(testbed), testbed.run("node", "resume", host)
    testbed.note(f"the pod ran elsewhere {seconds:.1f} s after `node fence` began")
    resumed.expect(0, "is in service")
    assert "node-fenced-back" in found
    assert not is_tainted(testbed, host)
    assert [name for name, pid in testbed.on_all("pgrep -f 'dns.port=[1]5353' || :").items() if pid] == [
        running_on(testbed)
    ]
    assert seconds < MOVE_SECONDS * SLOWDOWN


@pytest.mark.variant("fence")
def test_a_ready_node_is_fenced_unless_the_power_command_fails(testbed: Testbed) -> None:
    host = running_on(testbed)
    set_power(testbed, "false {host}")
    testbed.run("node", "fence", host, "--yes").expect(1, "power command failed")
    assert not is_tainted(testbed, host)
    fence_and_return(testbed, host)


@pytest.mark.variant("fence")
def test_a_partitioned_host_is_not_taken_for_off(testbed: Testbed) -> None:
    host = running_on(testbed)
    set_power(testbed, "true {host}")
    network.unplug(testbed.spec.name, host)
    try:
        testbed.run("node", "fence", host, "--yes").expect(7, "is not off")
        assert (is_tainted(testbed, host), running_on(testbed)) == (False, host)
        wait_until(lambda: "node-unfenced" in findings(testbed), seconds=90, what="`status` advises the fence")
    finally:
        fence_and_return(testbed, host)
    wait_until(lambda: not findings(testbed), seconds=60, what="the cluster is healthy")
