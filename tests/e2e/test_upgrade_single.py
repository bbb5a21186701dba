"""Upgrades with one control-plane host, where an apiserver that does not start leaves no API."""

from ipaddress import IPv4Network

import pytest

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import running_units
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.topology import SINGLE
from tests.support.e2e.versions import DEFAULT, NEWER

UPGRADE = ("upgrade", "--to", NEWER, "--no-verify")


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(SINGLE.lab(f"{PREFIX}single", IPv4Network("198.18.63.0/24")), {**SINGLE.settings})
    made.write({"kube_apiserver": {"extra_args": {"feature-gates": "SidecarContainers=true"}}})
    made.run("up").expect()
    return made


def test_a_flag_that_the_new_version_rejects_stops_nothing(testbed: Testbed) -> None:
    before = running_units(testbed)
    refused = testbed.run(*UPGRADE)
    assert (refused.code != 0, "SidecarContainers" in refused.text) == (True, True), refused.text
    assert running_units(testbed) == before
    testbed.run("resume", "--rollback", "--yes").expect()
    testbed.run("status").expect(0, "healthy")


def test_a_rollback_needs_no_api(testbed: Testbed) -> None:
    testbed.write({})
    testbed.kill_after((*UPGRADE, "--no-probes"), "restart kube-apiserver")
    testbed.ssh("cp1", "systemctl stop kube-apiserver", timeout=120)
    testbed.run("upgrade", "--rollback", "--no-verify").expect(0, f"runs Kubernetes {DEFAULT}")
    testbed.run("status").expect(0, "healthy")
    testbed.require_converged()
