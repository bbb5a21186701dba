"""The live suites pass on a simulated cluster, fail on each fault, and always delete their namespace."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from kbootstrap.errors import CheckFailed, Unreachable
from kbootstrap.model.cluster import Role
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Result
from kbootstrap.verify.catalogue import live_suites
from kbootstrap.verify.reports.report import LIVE, CaseOutcome, OutcomeStatus
from kbootstrap.verify.support import manifests, sandbox, waiting
from kbootstrap.verify.support.kube import Object
from tests.support.golden import contexts
from tests.support.verify.cluster import NODES, FakeCluster
from tests.support.verify.world import failed_tests, functions, outcomes_of, use_kube, with_addons


@dataclass
class FakeHost:
    """A host whose requests succeed, except those to the targets in `unresponsive`."""

    name: str
    unresponsive: str = "nothing"
    stored: str = "k8s:enc:"
    audited: str = "4"
    known: str = "found registry.example\n"
    """The external names that the host resolves."""
    leaks: str = ""
    """The connections of its pods that a NetworkPolicy forbids."""
    answered: str = "answer 0 1 129 128 0 1 0 1 0 0 0 0\n"
    """The response of the host's cluster DNS pod to queries for external names."""
    volumes: str = "closed"
    store: str = "401 0"
    gossip: str = "000 56"
    """The status and exit code of curl for the stores of metrics and logs, and for the Alertmanagers' gossip."""
    lost: str = ""
    """The host becomes unreachable when a script contains this text."""

    def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        raise AssertionError(f"not expected: {command}")

    def run_script(self, script: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        if self.lost and self.lost in script:
            raise Unreachable("the connection was lost", host=self.name)
        if "/metrics; echo" in script:
            results = (self.gossip if "https://" in line else self.store for line in script.splitlines())
            return self._result(script, "\n".join(results))
        if "etcdctl" in script:
            return self._result(script, self.stored)
        if "audit.log" in script:
            return self._result(script, self.audited)
        if "setpriv" in script:
            return self._result(script, self.volumes)
        if "getent" in script:
            return self._result(script, self.known)
        if "/dial?" in script and "probe" not in script:
            return self._result(script, self.leaks)
        if "/dev/udp/" in script:
            return self._result(script, self.answered)
        keys = re.findall(r"^probe (?:'([^']*)'|(\S+)) ", script, re.MULTILINE)
        lines = [self._line(quoted or plain) for quoted, plain in keys]
        return self._result(script, "\n".join(lines))

    def _line(self, key: str) -> str:
        return f"{key}\tfailed\tcurl: (28) timed out" if re.match(self.unresponsive, key) else f"{key}\tok"

    def _result(self, script: str, stdout: str) -> Result:
        return Result(self.name, script, 0, stdout.encode(), b"", 0.0)


def run_suites(
    monkeypatch: pytest.MonkeyPatch, api: FakeCluster, *, image_problems: dict[str, str] | None = None, **cp1: str
) -> list[CaseOutcome]:
    monkeypatch.setattr(sandbox, "PODS_SECONDS", 0.0)
    monkeypatch.setattr(sandbox, "DELETE_SECONDS", 0.1)
    monkeypatch.setattr(sandbox, "INTERVAL", 0.01)
    monkeypatch.setattr(waiting, "POLICIES_SECONDS", 0.0)
    use_kube(monkeypatch, api)
    hosts: Any = {"cp1": FakeHost("cp1", **cp1), "w1": FakeHost("w1")}
    cluster = with_addons()
    return outcomes_of(LIVE, live_suites(cluster), hosts, cluster=cluster, image_problems=image_problems)


FAULTS: list[tuple[set[str], Callable[[], FakeCluster], dict[str, Any]]] = [
    ({"test_image[w1]"}, FakeCluster, {"image_problems": {"w1": "no space left on device"}}),
    ({"test_runs[w1]"}, lambda: FakeCluster(unready=("w1",), warnings=("cni plugin not initialized",)), {}),
    ({"test_deployment"}, lambda: FakeCluster(replicates=False), {}),
    ({"test_logs[cp1]", "test_logs[w1]"}, lambda: FakeCluster(log=""), {}),
    ({"test_exec[cp1]", "test_exec[w1]"}, lambda: FakeCluster(ended="exit code 1: DNS: no such host"), {}),
    ({"test_exec[cp1]", "test_exec[w1]"}, lambda: FakeCluster(ended="timed out after 10 s"), {}),
    ({"test_pod_to_pod[cp1]"}, FakeCluster, {"unresponsive": "pod-to-pod w1"}),
    ({"test_pod_to_service[cp1]"}, FakeCluster, {"unresponsive": "pod-to-service"}),
    ({"test_pod_dns[cp1]"}, FakeCluster, {"unresponsive": "pod-dns"}),
    ({"test_host_to_pod[cp1]"}, FakeCluster, {"unresponsive": "host-to-pod w1"}),
    ({"test_host_to_service[cp1]"}, FakeCluster, {"unresponsive": "host-to-service"}),
    ({"test_node_port[cp1]"}, FakeCluster, {"unresponsive": "node-port the VIP"}),
    ({"test_host_port[cp1]"}, FakeCluster, {"unresponsive": "host-port"}),
    ({"test_egress[cp1]"}, FakeCluster, {"unresponsive": "egress w1"}),
    ({"test_address[public]"}, FakeCluster, {"unresponsive": "load-balancer"}),
    ({"test_address[public]"}, lambda: FakeCluster(assigned="198.18.0.99"), {}),
    ({"test_ingress[cp1]"}, FakeCluster, {"unresponsive": "ingress traefik"}),
    ({"test_unguarded"}, lambda: FakeCluster(admits_unguarded=True), {}),
    ({"test_isolation[cp1]"}, FakeCluster, {"leaks": "closed-cp1 reached web-w1"}),
    ({"test_first_packet[cp1]", "test_first_packet[w1]"}, lambda: FakeCluster(early="Succeeded"), {}),
    ({"test_closed[cp1]"}, FakeCluster, {"volumes": "open"}),
    ({"test_volumes[w1]"}, lambda: FakeCluster(full=("w1",), warnings=("no space left on device",)), {}),
    ({"test_certificates"}, lambda: FakeCluster(unissued="the issuer has no key"), {}),
    ({"test_names_outside"}, FakeCluster, {"answered": "answer 0 1 129 130 0 1 0 0 0 0 0 0\n"}),
    ({"test_names_outside"}, FakeCluster, {"answered": "answer\n"}),
    ({"test_encryption_at_rest"}, FakeCluster, {"stored": "k8s......v1..Secret"}),
    ({"test_audit_log"}, FakeCluster, {"audited": "0"}),
    ({"test_closed_to_pods"}, lambda: FakeCluster(store="vm_rows 1"), {}),
    ({"test_closed_to_pods"}, lambda: FakeCluster(dials=False), {}),
    ({"test_closed_to_local_users"}, FakeCluster, {"store": "200 0"}),
    ({"test_closed_to_local_users"}, FakeCluster, {"store": "000 28"}),
    ({"test_closed_to_local_users"}, FakeCluster, {"gossip": "000 35"}),
]


@pytest.mark.parametrize(("fails", "api", "more"), FAULTS)
def test_a_fault_fails_exactly_its_tests(
    fails: set[str], api: Callable[[], FakeCluster], more: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    fake = api()
    assert failed_tests(run_suites(monkeypatch, fake, **more)) == fails
    assert fake.namespaces == {}


def test_a_healthy_cluster_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    api = FakeCluster()
    outcomes = run_suites(monkeypatch, api)
    assert [outcome for outcome in outcomes if outcome.verdict is not OutcomeStatus.PASSED] == []
    seen = {test.partition("[")[0] for fails, _, _ in FAULTS for test in fails}
    assert {name.partition(".")[2] for name in functions(outcomes)} == seen, "tests never seen to fail"
    assert api.namespaces == {}


def test_external_names_are_not_queried_if_hosts_resolve_none(monkeypatch: pytest.MonkeyPatch) -> None:
    """An air-gapped network may have no name server at all."""
    outcomes = run_suites(monkeypatch, FakeCluster(), known="", answered="answer 0 1 129 130 0 1 0 0 0 0 0 0\n")
    assert failed_tests(outcomes) == set()


def test_why_a_pod_does_not_run_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    outcomes = run_suites(monkeypatch, FakeCluster(unready=("w1",), warnings=("cni plugin not initialized",)))
    [failure] = [outcome for outcome in outcomes if outcome.verdict is OutcomeStatus.FAILED]
    assert failure.finding is not None
    assert failure.finding.found == "cni plugin not initialized"


def test_api_errors_are_reported_and_the_namespace_is_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    api = FakeCluster(refuses="DaemonSet")
    outcomes = run_suites(monkeypatch, api)
    failures = [outcome for outcome in outcomes if outcome.verdict is OutcomeStatus.FAILED]
    assert failures
    assert all(o.finding and "DaemonSet is forbidden" in o.finding.message for o in failures)
    assert api.namespaces == {}


def test_a_policy_against_host_ports_skips_only_their_test(monkeypatch) -> None:
    outcomes = run_suites(monkeypatch, FakeCluster(refuses="hostPort"))
    others = {outcome.test: outcome.verdict for outcome in outcomes if outcome.verdict is not OutcomeStatus.PASSED}
    assert others == {"test_host_port[cp1]": OutcomeStatus.SKIPPED, "test_host_port[w1]": OutcomeStatus.SKIPPED}


@pytest.mark.parametrize("others", [(), ("virtual-1", "windows-1")])
def test_nodes_outside_of_the_inventory_get_no_pods(others: tuple[str, ...]) -> None:
    api: Any = FakeCluster(other_nodes=others)
    with sandbox.temporary_namespace(api, "agnhost:1", NODES, 1.0) as stage:
        stage.create(manifests.writers("agnhost:1", "local-path"))
    pods = [body["spec"]["template"]["spec"] for body in api.created if body["kind"] == "DaemonSet"]
    assert [tuple(re.findall(r'"NotIn", "values": \["([^"]*)"\]', json.dumps(pod))) for pod in pods] == [others] * 2


def test_a_namespace_that_is_not_deleted_is_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    failed = failed_tests(run_suites(monkeypatch, FakeCluster(stuck=True)))
    assert {test.rpartition(":")[2] for test in failed} == {"teardown"}


def test_an_interrupted_check_deletes_its_namespace() -> None:
    api: Any = FakeCluster()
    with pytest.raises(KeyboardInterrupt), sandbox.temporary_namespace(api, "agnhost:1", NODES, 1.0):
        assert len(api.namespaces) == 1
        raise KeyboardInterrupt
    assert api.namespaces == {}


def namespace(name: str, owner: str, age: timedelta) -> Object:
    made = (datetime.now(UTC) - age).isoformat()
    metadata = {"name": name, "annotations": {manifests.OWNER: owner}, "creationTimestamp": made}
    return {"metadata": metadata, "status": {"phase": "Active"}}


def test_only_stale_namespaces_are_deleted() -> None:
    dead, alive = f"{manifests.owner().rpartition('/')[0]}/999999999", manifests.owner()
    young, old = timedelta(minutes=1), timedelta(hours=1)
    left = [
        namespace("kbootstrap-verify-dead", dead, young),
        namespace("kbootstrap-verify-mine", alive, old),
        namespace("kbootstrap-verify-theirs", "elsewhere/1", young),
        namespace("kbootstrap-verify-old", "elsewhere/1", old),
        namespace("precious", dead, old),
    ]
    api: Any = FakeCluster(namespaces={item["metadata"]["name"]: item for item in left})
    with sandbox.temporary_namespace(api, "agnhost:1", NODES, 1.0):
        pass
    assert set(api.namespaces) == {"kbootstrap-verify-mine", "kbootstrap-verify-theirs", "precious"}


def test_a_stuck_namespace_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sandbox, "DELETE_SECONDS", 0.0)
    api: Any = FakeCluster(stuck=True)
    with pytest.raises(CheckFailed, match="still exists"), sandbox.temporary_namespace(api, "agnhost:1", NODES, 1.0):
        pass


def test_pods_meet_the_restricted_standard() -> None:
    pod = manifests.web("agnhost:1")["spec"]["template"]["spec"]
    container = pod["containers"][0]
    assert pod["securityContext"]["runAsNonRoot"]
    assert container["securityContext"] == {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    assert pod["tolerations"] == [{"operator": "Exists"}]
    assert container["imagePullPolicy"] == "IfNotPresent"


@pytest.mark.parametrize(
    ("pod", "response"),
    [
        (
            {"status": {"containerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull", "message": "x"}}}]}},
            "ErrImagePull: x",
        ),
        ({"status": {"containerStatuses": [{"state": {"waiting": {"reason": "Creating"}}}]}}, "Creating"),
        ({"status": {"conditions": [{"message": "0/2 nodes are available"}]}}, "0/2 nodes are available"),
        ({"status": {"phase": "Pending"}, "spec": {"nodeName": "w1"}}, "the pod is Pending"),
        ({"status": {"phase": "Pending"}, "spec": {}}, "not scheduled: is kube-scheduler healthy?"),
    ],
)
def test_the_state_of_a_pod(pod: Object, response: str) -> None:
    assert sandbox.pod_state(pod) == response


def test_in_a_large_cluster_an_unresponsive_pod_is_found_by_its_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    workers = contexts.hosts("w", 21, 50, frozenset({Role.WORKER}))
    cluster = replace(with_addons(), hosts=(with_addons().host("cp1"), *workers))
    nodes = tuple(host.name for host in cluster.hosts)
    monkeypatch.setattr("tests.support.verify.cluster.NODES", nodes)
    monkeypatch.setitem(globals(), "NODES", nodes)
    use_kube(monkeypatch, FakeCluster())
    hosts: Any = {name: FakeHost(name, unresponsive="pod-to-pod w45$") for name in NODES}
    outcomes = outcomes_of(LIVE, ["live/test_network.py"], hosts, cluster=cluster)
    failed = {outcome.test for outcome in outcomes if outcome.verdict is OutcomeStatus.FAILED}
    assert failed == {f"test_pod_to_pod[w{number}]" for number in range(15, 46)}


@pytest.mark.parametrize(("lost", "test"), [("pod-to-pod", "test_pod_to_pod"), (" reached ", "test_isolation")])
def test_only_the_tests_of_a_lost_host_are_skipped(monkeypatch, lost, test) -> None:
    outcomes = run_suites(monkeypatch, FakeCluster(), lost=lost)
    verdicts = {outcome.test: outcome.verdict for outcome in outcomes}
    assert (verdicts[f"{test}[cp1]"], verdicts[f"{test}[w1]"]) == (OutcomeStatus.SKIPPED, OutcomeStatus.PASSED)
    assert failed_tests(outcomes) == set()


@pytest.mark.parametrize(("nodes", "times"), [(5, 1), (200, 1), (1000, 5)])
def test_the_pod_timeout_grows_with_the_node_count(monkeypatch, nodes, times) -> None:
    slept = []
    monkeypatch.setattr(sandbox, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))
    sandbox.wait_for_pods(FakeCluster(), "test", [f"n{number}" for number in range(nodes)], 1.0)
    assert sum(slept) == pytest.approx(sandbox.PODS_SECONDS * times, rel=0.05)
