"""A drill as applications see it: the outages in a pod, and whether the other nodes stay Ready."""

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from kbootstrap.components import failover
from kbootstrap.components.control_plane.kube_controller_manager import UNIT
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition
from kbootstrap.drills.model.pod_budgets import FailoverSettings, advice, pod_budgets
from kbootstrap.drills.results.result import EventKind, Limit, Measurement
from kbootstrap.drills.run.state import DrillState
from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.kubernetes.api import NODES
from kbootstrap.kube.requests import ApiRequest, fetch
from kbootstrap.layouts.kubeadm import FUNCTIONS
from kbootstrap.model.values.units import duration_seconds
from kbootstrap.probes import kinds
from kbootstrap.probes.application import ALL_PODS, is_probe_pod
from kbootstrap.probes.kinds import POD_DNS, POD_SERVICE
from kbootstrap.probes.replicas import is_ready
from kbootstrap.probes.reports.summary import PARTIAL_OUTAGE_SECONDS, outages
from kbootstrap.shell import sh

TITLES = {
    kinds.POD_DNS: "DNS from a pod",
    kinds.POD_SERVICE: "a Service from a pod",
    kinds.POD_API: "the API from a pod",
}
STAY_READY = "other nodes stay Ready"
SUCCEEDING = "requests from a pod succeed"

_DEFAULTS = {
    failover.GRACE_FLAG: failover.UPSTREAM_GRACE_SECONDS,
    "node-monitor-period": 5,
    "leader-elect-lease-duration": 15,
}
_DNS = "/api/v1/namespaces/kube-system/{}?labelSelector=k8s-app%3Dkube-dns"

SCRIPT = sh(t"""{FUNCTIONS}
process=/proc/$(systemctl show --property=MainPID --value {UNIT})
[ -e "$process/comm" ] || process=$(processes kube-controller-manager | head -n 1)
[ -n "$process" ] || exit 1
for flag in {[*_DEFAULTS]}; do echo "$flag=$(option "$process" "$flag")"; done
[ ! -e {failover.MARKER.path} ] || echo fast=yes
""")


@contextmanager
def pod_view(ctx: DrillContext, state: DrillState) -> Iterator[tuple[Condition, ...]]:
    """Measure the fault in the block. Yield the conditions that keep the fault until a pod's outage has ended."""
    if state.drill.breaks_quorum:
        yield ()
        return
    budgets, settings, before = dict(ctx.recording.budgets), None, {}
    try:
        before, settings = read_transitions(ctx), read_settings(ctx)
    except KbootstrapError as error:
        state.remarks.append(f"the outages of pods have no budget, and the nodes' readiness is not checked: {error}")
    if settings and state.drill.limits_pods:
        leader = next(
            (daemon.host for daemon in ctx.status.units.daemons if daemon.unit == UNIT and daemon.is_leader), ""
        )
        budgets |= pod_budgets(ctx.cluster, settings, ctx.targets, leader, stalls_watches=state.drill.stalls_watches)
        state.remarks += [
            f"{title}: no budget, because all pods that serve it run on {', '.join(ctx.targets)}"
            for probe, title in TITLES.items()
            if probe not in budgets
        ]
    longest = max(budgets.values(), default=0) + PARTIAL_OUTAGE_SECONDS
    yield (
        (Condition(SUCCEEDING, longest, partial(_succeeding, budgets)),) if budgets and ctx.recording.from_pods else ()
    )
    failed = _measure(ctx, state, budgets)
    if settings:
        timing = f"{'fast' if settings.fast else 'upstream'}; {failover.GRACE_FLAG} {settings.grace:g} s"
        state.setting = {**state.setting, "failover timing": timing}
        state.remarks += [f"to shorten the outage of pods, {step}" for step in advice(ctx.cluster, settings, failed)]
        _check_nodes(ctx, state, settings, before)


def _succeeding(probes: Collection[str], ctx: DrillContext) -> str | None:
    since = time.monotonic() - PARTIAL_OUTAGE_SECONDS
    if since <= (ctx.timeline.first(EventKind.FAULT) or 0.0):
        return None
    failures = (failure for track in ctx.recording.pod_tracks() if track.name in probes for failure in track.failures)
    return None if any(failure.began >= since for failure in failures) else SUCCEEDING


def _measure(ctx: DrillContext, state: DrillState, budgets: Mapping[str, float]) -> list[str]:
    """Record each probe's longest outage during the fault. Return the probes that had one."""
    fault, undo = ctx.timeline.first(EventKind.FAULT), ctx.timeline.first(EventKind.RECOVER)
    if fault is None or undo is None:
        return []
    tracks, failed = {track.name: track for track in ctx.recording.pod_tracks()}, []
    for probe in (*TITLES, *(kinds.probe_name(kinds.URL, name) for name in ctx.cluster.settings.drills.urls)):
        title, track = TITLES.get(probe, probe), tracks.get(probe)
        if track is None or max([0.0, *track.began, *(failure.began for failure in track.failures)]) < undo:
            state.remarks.append(f"{title}: not measured, because its probe did not run throughout the fault")
            continue
        after_fault = [outage for outage in outages(track, time.monotonic()) if outage.ended > fault]
        seconds = max(
            (outage.ended - max(outage.began, fault) for outage in after_fault if outage.began < undo), default=0.0
        )
        detail = f"{probe}: {sum(outage.failed for outage in after_fault if outage.began < undo)} requests failed"
        if probe in budgets:
            state.measured.append(Measurement(Limit(title, budgets[probe], (probe,)), seconds, detail))
        else:
            state.notes.append(f"{title}: {f'failed for {seconds:.2f} s' if seconds else 'no outage'}")
        if later := sum(outage.seconds for outage in after_fault if outage.began >= undo):
            state.remarks.append(f"{title}: failed for {later:.2f} s during the recovery")
        if seconds:
            failed.append(probe)
    return failed


def _check_nodes(ctx: DrillContext, state: DrillState, settings: FailoverSettings, before: Mapping[str, str]) -> None:
    """Report nodes that turned NotReady although the fault spared them. With the fast timing, that fails the drill."""
    try:
        after = read_transitions(ctx)
    except KbootstrapError as error:
        state.remarks.append(f"{STAY_READY}: not measured: {error}")
        return
    changed = [name for name, at in before.items() if name not in ctx.targets and after.get(name, at) != at]
    detail = f"{', '.join(changed)} turned NotReady" if changed else ""
    if changed and not settings.fast:
        state.remarks.append(f"{detail}, although the fault was on another host")
    else:
        state.measured.append(Measurement(Limit(STAY_READY, 0), None if changed else 0.0, detail))


def read_settings(ctx: DrillContext) -> FailoverSettings:
    """Read the settings from the controller-manager's process and the API. Raises KbootstrapError."""
    output = ctx.api().run_script(SCRIPT).require("cannot read the flags of the controller-manager").text
    values = dict(line.split("=", 1) for line in output.splitlines())
    grace, period, lease = (duration_seconds(values[flag]) or default for flag, default in _DEFAULTS.items())
    services, dns, pods = _lists(ctx, *map(_DNS.format, ("services", "pods")), ALL_PODS)
    serving = {POD_DNS: dns, POD_SERVICE: [*filter(is_probe_pod, pods)]}
    backends = {name: {pod["spec"]["nodeName"] for pod in some if is_ready(pod)} for name, some in serving.items()}
    prefers_local = any(service["spec"].get("trafficDistribution") == "PreferSameNode" for service in services)
    local_dns = prefers_local and all(node.name in backends[POD_DNS] for node in ctx.cluster.nodes)
    return FailoverSettings("fast" in values, local_dns, grace, period, lease, backends)


def read_transitions(ctx: DrillContext) -> dict[str, str]:
    """Return when each node's Ready condition last changed. Raises KbootstrapError."""
    return {
        node["metadata"]["name"]: condition["lastTransitionTime"]
        for node in _lists(ctx, NODES)[0]
        for condition in node["status"].get("conditions", ())
        if condition["type"] == "Ready"
    }


def _lists(ctx: DrillContext, *paths: str) -> list[Sequence[Mapping[str, Any]]]:
    return [fetch(ctx.api(), ApiRequest(path), f"the API does not list {path}").items for path in paths]
