"""Upgrades of a lab cluster, and their reports."""

import json
from typing import Any

import pytest

from tests.support.e2e.testbed import Outcome, Testbed
from tests.support.e2e.versions import DEFAULT

PROBES = ("--probe-rate", "15")
"""75 requests per second in total: the hosts share two cores, and the upgrade itself keeps them busy."""
PROBED = ("api-new", "api-kept", "write-new", "write-kept", "application")


@pytest.fixture
def older() -> str:
    """The version that the cluster was created with."""
    return DEFAULT


def report(testbed: Testbed, outcome: Outcome, name: str) -> dict[str, Any]:
    """Read the probe report and add its counts to the test summary."""
    found: dict[str, Any] = json.loads((testbed.directory / f"{name}.json").read_text())
    counts = ", ".join(f"{probe['name']} {probe['failed']} of {probe['requests']}" for probe in found["probes"])
    testbed.note(f"{outcome.timing}\nfailed: {counts}")
    return found


def require_unnoticed(found: dict[str, Any], *more: str) -> None:
    """Assert no failed request, lost write or violated disruption budget; `more` names additional probes."""
    assert found["unnoticed"], json.dumps({key: found[key] for key in ("problems", "remarks")}, indent=2)
    assert [probe["name"] for probe in found["probes"]] == [*PROBED, *more, "pod-dns", "pod-service", "pod-api"]
    assert sum(probe["requests"] for probe in found["probes"]) > 1000 * len(PROBED) / 5
    assert all(ledger["good"] and ledger["acknowledged"] > 0 for ledger in found["ledgers"])


def versions(testbed: Testbed) -> set[str]:
    """Return the versions of all kubelets and apiservers."""
    kubelets = testbed.kubectl("get nodes --output=jsonpath='{.items[*].status.nodeInfo.kubeletVersion}'").split()
    return {version.removeprefix("v") for version in kubelets} | apiservers(testbed, *testbed.control_planes)


def apiservers(testbed: Testbed, *hosts: str) -> set[str]:
    """Return the versions that these hosts' apiservers report."""
    output = (
        testbed.kubectl(f"--server=https://{testbed.spec.hosts[host].address}:6443 get --raw=/version", host=host)
        for host in hosts
    )
    return {json.loads(text)["gitVersion"].removeprefix("v") for text in output}


def cordoned(testbed: Testbed) -> list[str]:
    """Return the unschedulable nodes."""
    return testbed.kubectl(
        "get nodes --output=jsonpath='{.items[?(@.spec.unschedulable==true)].metadata.name}'"
    ).split()
