"""The state of a running drill, and its final verdict."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from kbootstrap.drills.model.drill import Drill, Evidence, Rule
from kbootstrap.drills.model.measure import (
    EDGE,
    active_tracks,
    count_allowed_losses,
    describe_losses,
    longest_outage,
    summarize_watch,
)
from kbootstrap.drills.model.timeline import Timeline
from kbootstrap.drills.results.result import DrillResult, EventKind, Measurement, Verdict
from kbootstrap.engine.lock import LockOwner
from kbootstrap.errors import HostsFailed, KbootstrapError
from kbootstrap.health.status.status import Status
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.pace import BASELINE_SECONDS, PROBER_DELAYED, Jitter, jitter, local_load, was_delayed
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.reports.summary import resolution


@dataclass(slots=True)
class DrillState:
    """The state collected so far during a drill."""

    drill: Drill
    cluster: Cluster
    owner: LockOwner
    timeline: Timeline
    began: datetime = field(default_factory=lambda: datetime.now(UTC))
    since: float = field(default_factory=time.monotonic)
    hosts: tuple[str, ...] = ()
    met_at: dict[str, float] = field(default_factory=dict)
    rules: tuple[Rule, ...] = ()
    """Rules in addition to the drill's budget."""
    measured: list[Measurement] = field(default_factory=list)
    """Measurements that were made while the drill ran."""
    problems: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    setting: Mapping[str, str] = field(default_factory=dict)
    interrupted: bool = False
    durable_until: float | None = None
    observation: Observation | None = None
    verdict: Verdict | None = None
    """None until the drill is evaluated."""

    def result(
        self, verdict: Verdict, measured: Sequence[Measurement] = (), before: Sequence[Jitter] = ()
    ) -> DrillResult:
        return DrillResult(
            drill=self.drill.name,
            title=self.drill.title,
            cluster=self.cluster.name,
            run=self.owner.run,
            began=self.began,
            seconds=time.monotonic() - self.since,
            verdict=verdict,
            hosts=self.hosts,
            measured=tuple(measured),
            problems=tuple(self.problems),
            remarks=tuple(self.remarks),
            notes=tuple(self.notes),
            moments=self.timeline.moments(),
            jitter=tuple(before),
            setting=self.setting,
            seen=self.observation,
        )


def evaluate(state: DrillState) -> DrillResult:
    """Compare what the probes observed with the drill's budget, and return the result with its verdict."""
    observation, drill = state.observation, state.drill
    if observation is None:
        raise AssertionError("a drill that was not refused must have an observation")
    evidence = Evidence(state.timeline.moments(), observation, state.met_at, state.durable_until)
    measured = [rule.measure(rule.limit, evidence) for rule in (*drill.budget(state.cluster), *state.rules)]
    unsent = [
        measurement
        for measurement in measured
        if measurement.limit.probes == EDGE and measurement.seconds is None and not active_tracks(observation, EDGE)
    ]
    state.remarks += [
        f"{measurement.limit.what}: not measured, because none responded before the fault" for measurement in unsent
    ]
    measured = [measurement for measurement in measured if measurement not in unsent] + state.measured
    exceeded = [measurement for measurement in measured if not measurement.within]
    violations = [_describe_violation(measurement) for measurement in exceeded]
    state.problems += describe_losses(observation, state.durable_until)
    if (watch := summarize_watch(observation, state.durable_until)) is not None:
        state.notes.append(watch.description)
        if watch.missing:
            first = ", ".join(watch.missing[:3])
            state.problems.append(f"a watch missed {len(watch.missing):,} acknowledged writes, such as {first}")
    if observation.account.problem:
        state.problems.append(f"the measurement is incomplete: {observation.account.problem}")
    before = _baseline_jitter(state.timeline, observation)
    if observation.account.unsent:
        state.remarks.append(
            f"{observation.account.unsent:,} requests were never sent: this machine delayed the prober"
        )
    if violations and (load := local_load()):
        state.remarks.append(f"the outage may be longer than it would be otherwise{load}")
    unclear = (
        bool(violations)
        and not state.problems
        and was_delayed(observation)
        and _may_be_local_delay(exceeded, observation.account.late)
    )
    state.problems = [*violations, *state.problems, *([f"not measured: {PROBER_DELAYED}"] if unclear else [])]
    worst = Verdict.NOT_MEASURED if unclear else Verdict.FAILED if state.problems else Verdict.PASSED
    state.verdict = Verdict.CUT_SHORT if state.interrupted else worst
    result = state.result(state.verdict, measured, before)
    return replace(
        result,
        resolution=resolution(observation.samples, evidence.fault_at),
        felt=longest_outage(evidence),
        excused=count_allowed_losses(observation, state.durable_until),
    )


def _may_be_local_delay(exceeded: Sequence[Measurement], late: float) -> bool:
    """Whether every exceeded limit might have been met if this machine had not delayed its requests.

    A long outage causes such a delay by itself, because all waiting clients get their responses at once.
    """
    return all(
        measurement.seconds is None or measurement.seconds - late <= measurement.limit.seconds
        for measurement in exceeded
    )


def _baseline_jitter(timeline: Timeline, observation: Observation) -> tuple[Jitter, ...]:
    """Return the probes' latency in the steady state before the fault."""
    steady, fault = timeline.first(EventKind.STEADY), timeline.first(EventKind.FAULT)
    if steady is None or fault is None:
        return ()
    return jitter(observation.samples.tracks, steady - BASELINE_SECONDS, fault)


def _describe_violation(measured: Measurement) -> str:
    limit = measured.limit
    if limit.is_invariant:
        return f"{limit.what}: violated: {measured.detail}"
    missing = "no measurement" if limit.probes else "did not happen"
    what = missing if measured.seconds is None else f"{measured.seconds:.2f} s"
    allowed = "none may fail" if limit.probes and not limit.seconds else f"{limit.seconds:g} s are allowed"
    return ": ".join(part for part in (f"{limit.what}: {what}, and {allowed}", measured.detail) if part)


def format_error(error: KbootstrapError) -> str:
    """Format an error with its command output and hint, including each host's error if several failed."""
    failures = error.failures if isinstance(error, HostsFailed) else ()
    return "\n".join(filter(None, (str(error), error.output, error.hint, *map(format_error, failures))))


def describe_settings(cluster: Cluster, status: Status) -> dict[str, str]:
    """Return the cluster's versions, topology and failover settings for the drill report, as text by label."""
    settings = cluster.settings
    etcd = next((member.version for member in status.etcd.members.values() if member is not None), "unknown")
    values = {
        "Kubernetes": str(cluster.kubernetes),
        "etcd": etcd,
        "hosts": f"{len(cluster.control_planes)} control planes, {len(cluster.nodes)} nodes, "
        f"{len(cluster.etcd_members)} etcd members"
        + (f", {len(cluster.load_balancers)} load balancers" if cluster.load_balancers else ""),
        "endpoint": f"{settings.endpoint.mode}, {cluster.endpoint_host}:{settings.endpoint.port}",
        "etcd heartbeat, election": f"{settings.etcd.heartbeat_ms} ms, {settings.etcd.election_ms} ms",
        "apiserver shutdown delay": f"{settings.kube_apiserver.shutdown_delay_seconds} s",
        "kube-proxy": settings.kube_proxy.mode if settings.has_kube_proxy else "replaced by the pod network",
        "pod network": settings.network.cni,
    }
    if tool := layout_of(cluster).tool:  # the inventory does not determine these
        del values["apiserver shutdown delay"], values["kube-proxy"], values["pod network"]
        values["managed by"] = tool
    if cluster.vip_hosts:
        values["VRRP interval"] = f"{settings.keepalived.advert_interval:g} s"
    if cluster.lvs is not None:
        values["LVS"] = f"{cluster.lvs.method}, {cluster.lvs.scheduler}"
    return values
