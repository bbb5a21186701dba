"""Explain the failures of `verify --quick` with the rules of `status`."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from kbootstrap.errors import Problem
from kbootstrap.health.advice import guess
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.rules.stalls import explain
from kbootstrap.health.status import followers
from kbootstrap.health.status.outcomes import MAX_EXAMINED
from kbootstrap.health.status.stalls import Stall, examine
from kbootstrap.health.status.status import Status, read_status
from kbootstrap.model.cluster import Cluster
from kbootstrap.smoke.api import NAME_PREFIX
from kbootstrap.smoke.controllers import NO_REPLICA_SET
from kbootstrap.smoke.nodes import NETWORK_ITEMS
from kbootstrap.smoke.results import Item
from kbootstrap.verify.reports.report import CaseOutcome, OutcomeStatus, Reason

_OF_UPKEEP = ("backup-", "recorder-", "volume-backup-", "renewal-", "drill-", "boot-", "unit-disabled", "chart-")
"""The beginnings of the codes of problems that make no test fail."""

_PARTS = {
    Item.RUNTIME: "containerd",
    Item.LOGS: "the kubelet",
    Item.DNS: "CoreDNS",
    Item.API: "kube-proxy",
    Item.SERVICE: "kube-proxy",
    Item.PEER: "the pod network, or a firewall",
    Item.LARGE_REQUEST: "etcd",
    Item.ALARMS: "etcd",
    **dict.fromkeys((Item.DEPLOYMENT, Item.ENDPOINTS, Item.ROOT_CA), followers.MANAGER),
    Item.SCHEDULING: followers.SCHEDULER,
}
"""What does the work of each item, if not the apiserver."""
_OF_OWN_ITEMS = ("CoreDNS", followers.MANAGER, followers.SCHEDULER)
"""The parts whose problems explain only their own items."""
_FOLLOWERS = {
    Item.DEPLOYMENT: followers.REPLICA_SETS,
    Item.ENDPOINTS: followers.ENDPOINTS,
    Item.SCHEDULING: followers.SCHEDULING,
    Item.SERVICE: followers.SERVICE_RULES,
}


def with_causes(cluster: Cluster, outcomes: Sequence[CaseOutcome]) -> list[CaseOutcome]:
    """Give each failed test a finding of `status`, or else the evidence on what should have done the work."""
    failed = {one: one.finding for one in outcomes if one.verdict is OutcomeStatus.FAILED and one.finding}
    failed = {outcome: reason for outcome, reason in failed.items() if outcome.suite != "ssh"}
    if not failed:
        return [*outcomes]
    status = read_status(cluster)
    problems = [one for one in diagnose(status, cluster.settings) if not (one.code or "").startswith(_OF_UPKEEP)]
    causes = {outcome: _cause(status, problems, outcome) for outcome in failed}
    suspects = [(one, _stall(cluster, one, failed[one], failed)) for one, cause in causes.items() if cause is None]
    stalls = dict([(outcome, stall) for outcome, stall in suspects if stall][:MAX_EXAMINED])
    examined = dict(zip(stalls, examine(cluster, [*stalls.values()]) if stalls else (), strict=True))

    def explained(outcome: CaseOutcome, reason: Reason) -> Reason:
        if cause := causes[outcome]:
            return replace(reason, hint=f"`status` finds on {cause.text} [{cause.code}]; {cause.hint}")
        if outcome in examined:
            return replace(reason, hint=explain(status, examined[outcome]))
        if reason.hint:
            return reason
        part = _PARTS[Item.PEER] if _is_cut_off(outcome, failed) else _part(outcome)
        found = "only problems elsewhere" if problems else "no cause"
        return replace(reason, hint=f"`status` finds {found}; {guess(part)}")

    return [replace(one, finding=explained(one, failed[one])) if one in failed else one for one in outcomes]


def _item(outcome: CaseOutcome) -> Item:
    """The test that the API responds at all has the name of that item."""
    return next(item for item in Item if outcome.test == f"test_{item}")


def _part(outcome: CaseOutcome) -> str:
    return "API" if outcome.suite == "api" else _PARTS.get(_item(outcome), "the apiserver")


def _cause(status: Status, problems: Sequence[Problem], outcome: CaseOutcome) -> Problem | None:
    """Return the first problem of the test's host or part, or else of something that all tests need."""
    own = (outcome.subject, _part(outcome))
    others = {*status.hosts.names, *_OF_OWN_ITEMS}
    if outcome.suite == "api":
        others -= {*status.hosts.control_planes}
    shared = (problem for problem in problems if problem.where not in others)
    return next((problem for problem in problems if problem.where in own), next(shared, None))


def _is_cut_off(outcome: CaseOutcome, failed: Collection[CaseOutcome]) -> bool:
    """Whether a test needs the pod network of a node whose pods reach no other pod."""
    is_lost = any((one.subject, _item(one)) == (outcome.subject, Item.PEER) for one in failed)
    return is_lost and _item(outcome) in NETWORK_ITEMS


def _stall(cluster: Cluster, outcome: CaseOutcome, reason: Reason, failed: Collection[CaseOutcome]) -> Stall | None:
    """Return the follower that a failure points to."""
    follower = followers.DEPLOYMENTS if reason.found == NO_REPLICA_SET else _FOLLOWERS.get(_item(outcome))
    if follower is followers.SERVICE_RULES:
        is_proxied = cluster.settings.has_kube_proxy and not _is_cut_off(outcome, failed)
        return Stall(follower, outcome.subject, [NAME_PREFIX]) if is_proxied else None
    return Stall(follower, "", [NAME_PREFIX]) if follower else None
