"""Upstream's conformance and dual-stack tests, as far as stand-ins for their images go."""

import json
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import Options, standard
from kbootstrap.verify.conformance import NAMESPACE
from tests.support.e2e import upstream
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import DEFAULT

DUAL_STACK = r"\[Feature:IPv6DualStack\]"
CONFORMANCE = r"\[sig-(network|auth)\].*\[Conformance\]"
NEEDS_SCTP = "(?i)sctp"
"""Not every kernel has it."""
OTHER_IMAGES = r"DNS should|Proxy version v1 should proxy through|EndpointSlice should create Endpoints and"
"""These need images that have no stand-in."""


def import_images(testbed: Testbed) -> None:
    for archive in upstream.conformance_images(DEFAULT).values():
        testbed.import_image(archive, testbed.nodes)
    (testbed.directory / "registries.yaml").write_text(f"promoterE2eRegistry: {upstream.REGISTRY}\n")


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    subnet, options = IPv4Network("198.18.193.0/24"), Options(dual_stack=True)
    made = testbeds(standard(name=f"{PREFIX}conform", subnet=subnet, options=options, control_planes=1))
    made.run("up").expect()
    import_images(made)
    return made


def arguments(testbed: Testbed, focus: str, skip: str = "") -> list[str]:
    flags = (
        f"--conformance-image={upstream.REGISTRY}/conformance:v{DEFAULT}",
        f"--busybox-image={upstream.REGISTRY}/conformance:v{DEFAULT}",
        f"--test-repo-list={testbed.directory / 'registries.yaml'}",
        "--parallel=6",
    )
    return ["verify", "--conformance", "--focus", focus, "--skip", skip, *(f"--hydrophone-arg={one}" for one in flags)]


@pytest.mark.parametrize(("focus", "skip", "at_least"), [(DUAL_STACK, NEEDS_SCTP, 20), (CONFORMANCE, OTHER_IMAGES, 40)])
def test_upstream_tests_pass(testbed: Testbed, focus: str, skip: str, at_least: int) -> None:
    outcome = testbed.run(*arguments(testbed, focus, skip), "--json", timeout=1500)
    report = json.loads(outcome.out)
    testbed.note(f"{focus}: {report['counts']} in {outcome.seconds:.0f} s")
    assert [one["test"] for one in report["outcomes"] if one["verdict"] != "passed"] == []
    assert (outcome.code, report["counts"]["passed"] >= at_least) == (0, True)
    assert NAMESPACE not in testbed.kubectl("get namespaces")


def test_a_focus_that_matches_nothing_does_not_pass(testbed: Testbed) -> None:
    testbed.run(*arguments(testbed, "Conformanse")).expect(7, "no test ran")
