"""The live suites for the edge and the registry: what they request, and that each can fail."""

import re
from dataclasses import dataclass, field
from typing import Any

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Result
from kbootstrap.verify.catalogue import live_suites
from kbootstrap.verify.reports.report import LIVE, CaseOutcome, OutcomeStatus
from tests.support.settings.applications import ADMIN, behind_traefik
from tests.support.verify.cluster import FakeCluster
from tests.support.verify.world import failed_tests, outcomes_of, use_kube

SUITES = ("live/test_edge.py", "live/test_registry.py")
REGISTRY = {"users": {"ci": {"file": "/password"}}}


@dataclass
class Node:
    """A node on which all is closed, except for the requests that match `open`."""

    name: str
    open: str = "nothing"
    scripts: list[str] = field(default_factory=list)

    def run_script(self, script: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        self.scripts.append(script)
        keys = re.findall(r"^probe '([^']*)' ", script, re.MULTILINE)
        lines = [f"{key}\tfailed\tOK" if re.match(self.open, key) else f"{key}\tok" for key in keys]
        status = "401" if self.open == "registry" else "403"
        return Result(self.name, script, 0, (status if "PUT" in script else "\n".join(lines)).encode(), b"", 0.0)


def run(monkeypatch: pytest.MonkeyPatch, cluster: Cluster, cp1: Node) -> list[CaseOutcome]:
    use_kube(monkeypatch, FakeCluster())
    hosts: Any = {"cp1": cp1, "w1": Node("w1")}
    return outcomes_of(LIVE, [suite for suite in live_suites(cluster) if suite in SUITES], hosts, cluster=cluster)


@pytest.mark.parametrize(
    ("what", "failed"),
    [
        ("nothing", set()),
        ("closed-port 198.18.0.11:30008", {"test_node_ports[cp1]"}),
        ("closed-port 198.18.0.21:30043", {"test_node_ports[cp1]"}),
        ("restricted admin", {"test_allowed_sources[cp1]"}),
        ("forged traefik", {"test_forwarded_headers[cp1]"}),
        ("registry", {"test_reserved_images[cp1]"}),
    ],
)
def test_an_opening_fails_exactly_its_test(monkeypatch: pytest.MonkeyPatch, what: str, failed: set[str]) -> None:
    outcomes = run(monkeypatch, behind_traefik(registry=REGISTRY), Node("cp1", what))
    assert failed_tests(outcomes) == failed
    assert sum(outcome.verdict is OutcomeStatus.PASSED for outcome in outcomes) == 7 - len(failed)


def test_requests_come_from_the_pod_without_privileges(monkeypatch: pytest.MonkeyPatch) -> None:
    cp1 = Node("cp1")
    run(monkeypatch, behind_traefik(), cp1)
    [script] = cp1.scripts
    assert "' 10.244.0.9/'" in script
    assert script.index("--setuid=65534") < script.index("probe '")


@pytest.mark.parametrize(
    ("settings", "skipped"),
    [
        ({"applications": {"admin": ADMIN | {"allowed_sources": ["10.244.0.0/24"]}}}, {"test_allowed_sources"}),
        ({"network": {"cni": "cilium"}}, {"test_allowed_sources", "test_forwarded_headers"}),
        ({"kube_proxy": {"mode": "none"}}, {"test_node_ports"}),
    ],
)
def test_what_is_not_closed_is_skipped(monkeypatch: pytest.MonkeyPatch, settings: Any, skipped: set[str]) -> None:
    outcomes = run(monkeypatch, behind_traefik(**settings), Node("cp1"))
    not_passed = {outcome.test: outcome.verdict for outcome in outcomes if outcome.verdict is not OutcomeStatus.PASSED}
    assert {test.removesuffix("[cp1]") for test in not_passed if test.endswith("[cp1]")} == skipped
    assert {*not_passed.values()} == {OutcomeStatus.SKIPPED}
