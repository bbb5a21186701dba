"""Check that work on a host leaves no more pods unhealthy than before.

A rollout keeps the state before the work in its operation's memory until the check has passed. Otherwise the next run
would take the broken pods for granted, and break those of the next host.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Self

from pydantic import BaseModel

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import Advice, CheckFailed
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.facts.kubernetes.pods import ALL_PODS, PodState, PodStates, on_node, replica_queries
from kbootstrap.grouping import grouped
from kbootstrap.guards.context import MEMORY_LOCK, GuardContext
from kbootstrap.shell import sh
from kbootstrap.waiting import poll_until_empty

NO_NEW_FAILURES = "no-new-failures"
SETTLE_SECONDS = 180.0
"""The timeout for moved pods to become ready, which includes pulling images and attaching volumes."""

POLL_SECONDS = 1.0

ROLLOUT = "rollout"
"""The key in an operation's memory for the ID of the run that keeps baselines there. Repairs do not."""
BASELINE = "baseline/"
"""The prefix of the key of a host's baseline."""

_SHUTDOWN_REASONS = ("NodeShutdown", "Terminated")
"""The kubelet's reasons for the pods that it rejects and terminates in a graceful node shutdown."""
_DELETIONS_AT_ONCE = 100
"""With `maxSurge`, a DaemonSet creates pods as fast as the kubelet rejects them."""


_SERVICE_KINDS = ("DaemonSet", "ReplicaSet", "ReplicationController", "StatefulSet")
"""Owner kinds whose pods never complete. One that exits with 0 in a node's shutdown is `Succeeded` all the same."""


class Baseline(BaseModel):
    """The pods before a run began its work on a host: how to list them, and their state by owner."""

    run: str
    queries: tuple[str, ...]
    unhealthy: Mapping[str, int]
    replicas: Mapping[str, int] = {}
    """The number of pods that had not failed. The records of 0.6.0 lack this and `failed`."""
    failed: Mapping[str, frozenset[str]] = {}
    """The names of failed pods. They stay in the API long after they were replaced."""
    deleted: tuple[PodState, ...] = ()
    """Failed pods that kbootstrap has deleted since. They too count until they are replaced."""

    @classmethod
    def of(cls, run: str, queries: tuple[str, ...], pods: Collection[PodState]) -> Self:
        owned = grouped(pods, _owner)
        return cls(
            run=run,
            queries=queries,
            unhealthy={owner: sum(pod.unhealthy for pod in _replicas(group)) for owner, group in owned.items()},
            replicas={owner: len(_replicas(group)) for owner, group in owned.items()},
            failed={owner: frozenset(pod.name for pod in group if _has_failed(pod)) for owner, group in owned.items()},
        )

    def extending(self, earlier: Baseline) -> Baseline:
        """Return this baseline, with the state that an earlier run recorded for the owners that it knew."""
        return Baseline(
            run=self.run,
            queries=tuple(dict.fromkeys((*self.queries, *earlier.queries))),
            unhealthy={**self.unhealthy, **earlier.unhealthy},
            replicas={**self.replicas, **{owner: earlier.replicas.get(owner, 1) for owner in earlier.unhealthy}},
            deleted=earlier.deleted,
            failed={**self.failed, **{owner: earlier.failed.get(owner, frozenset()) for owner in earlier.unhealthy}},
        )

    def newly_unhealthy(self, pods: Collection[PodState]) -> list[PodState]:
        """Return the unhealthy pods of each owner that has more of them than before. New owners are ignored.

        Counts are compared because a rescheduled pod gets a new name. A failed pod counts until it is replaced.
        """
        worse = []
        for owner, group in grouped((*pods, *self.deleted), _owner).items():
            replicas = _replicas(group)
            missing = max(0, self.replicas.get(owner, 1) - len(replicas))
            failed = [pod for pod in group if _has_failed(pod) and pod.name not in self.failed.get(owner, ())]
            unhealthy = [pod for pod in replicas if pod.unhealthy] + failed[:missing]
            if len(unhealthy) > self.unhealthy.get(owner, len(unhealthy)):
                worse += unhealthy
        return worse


def _has_failed(pod: PodState) -> bool:
    return pod.has_ended if pod.owner_kind in _SERVICE_KINDS else pod.phase == "Failed"


def _replicas(pods: Collection[PodState]) -> list[PodState]:
    return [pod for pod in pods if not (pod.terminating or _has_failed(pod))]


def _owner(pod: PodState) -> str:
    return f"{pod.namespace}/{pod.owner}"


@contextmanager
def no_new_failures(ctx: GuardContext) -> Iterator[None]:
    """After the block, wait until no pod owner has more unhealthy pods than before. Raises CheckFailed, listing them.

    On a node, only the owners of its pods are watched. The check is skipped if the pods could not be listed before
    the block. A rollout first waits for the hosts whose check earlier runs have not passed, unless this is one of them.
    """
    name, is_rollout = ctx.host.name, ctx.memory.get(ROLLOUT) == ctx.run
    earlier = open_gates(ctx).get(name) if is_rollout else None
    if is_rollout and not earlier:
        wait_for_open_gates(ctx)
    baseline = _read_baseline(ctx, earlier)
    if baseline:
        _remember(ctx, baseline)
    yield
    if baseline is None:
        ctx.note("the pods could not be listed beforehand, so new pod failures cannot be detected")
        return
    if failures := _wait_for_pods(ctx, baseline):
        raise CheckFailed(
            f"previously healthy pods are not ready after {SETTLE_SECONDS * ctx.scale:.0f} s",
            host=name,
            output="\n".join(failures),
            hint=Advice("kubectl describe pod shows why; {} continues once they are ready", "resume"),
            code="gate-failed",
        )
    _forget(ctx, name)


def open_gates(ctx: GuardContext) -> dict[str, Baseline]:
    """Return, by host, the baselines of the checks that earlier runs have not passed."""
    with MEMORY_LOCK:
        stored = {
            key: Baseline.model_validate_json(text) for key, text in ctx.memory.items() if key.startswith(BASELINE)
        }
    return {key.removeprefix(BASELINE): baseline for key, baseline in stored.items() if baseline.run != ctx.run}


def wait_for_open_gates(ctx: GuardContext) -> None:
    """Wait for the nodes and pods of the hosts whose checks earlier runs have not passed. Raises CheckFailed."""
    for name, baseline in open_gates(ctx).items():
        ctx.emit(Note("an earlier run stopped here: waiting for its node and pods", name))
        if failures := _settle(ctx, partial(_failures, ctx, name, baseline)):
            repair = Advice("{} repairs the node", "up") if _is_down(ctx, name) else "kubectl describe pod shows why"
            text = "; {} continues once all is healthy; {} accepts the failure, for a new run"
            raise CheckFailed(
                f"the gate after {name} has not passed since run {baseline.run}",
                output="\n".join(failures),
                hint=repair + Advice(text, "resume", "resume --abandon"),
                code="gate-failed",
            )
        _forget(ctx, name)


def broken_nodes(ctx: GuardContext, baseline: Baseline) -> set[str]:
    """Return the nodes that have newly failing pods, and no ready replica of them."""
    pods = _pods(ctx, baseline.queries) or ()
    failing = baseline.newly_unhealthy(pods)
    owners = {(pod.namespace, pod.owner) for pod in failing}
    serving = {pod.node for pod in pods if pod.ready and (pod.namespace, pod.owner) in owners}
    return {pod.node for pod in failing} - serving


def _remember(ctx: GuardContext, baseline: Baseline) -> None:
    with MEMORY_LOCK:
        if ctx.memory.get(ROLLOUT) == ctx.run:
            ctx.memory[BASELINE + ctx.host.name] = baseline.model_dump_json()


def _forget(ctx: GuardContext, name: str) -> None:
    with MEMORY_LOCK:
        ctx.memory.pop(BASELINE + name, None)


def _read_baseline(ctx: GuardContext, earlier: Baseline | None) -> Baseline | None:
    """Return the state of the host's pods and their replicas. That of an `earlier` run stays valid."""
    queries: tuple[str, ...] = (on_node(ctx.host.name) if ctx.host.is_node else ALL_PODS,)
    pods = _pods(ctx, queries)
    if pods and ctx.host.is_node and (replicas := [*replica_queries(pods)]):
        queries = (*queries, *replicas)
        pods = _pods(ctx, queries)
    if pods is None:
        return earlier
    baseline = Baseline.of(ctx.run, queries, pods)
    return baseline.extending(earlier) if earlier else baseline


def _settle(ctx: GuardContext, find_failures: Callable[[], list[str]]) -> list[str]:
    """Wait until there are no failures, and return those that are left at the deadline."""
    return poll_until_empty(find_failures, SETTLE_SECONDS * ctx.scale, POLL_SECONDS)


def _failures(ctx: GuardContext, name: str, baseline: Baseline) -> list[str]:
    node = [f"the node {name} is not Ready"] if _is_down(ctx, name) else []
    return node + _failing_pods(ctx, baseline, _pods(ctx, baseline.queries))


def _failing_pods(ctx: GuardContext, baseline: Baseline, pods: Sequence[PodState] | None) -> list[str]:
    if pods is None:
        return ["cannot list pods from the API"]
    return [pod.description for pod in baseline.newly_unhealthy(pods) if pod.node not in ctx.cluster.away]


def _wait_for_pods(ctx: GuardContext, baseline: Baseline) -> list[str]:
    """Wait for the pods after work on a host, and describe those that fail. One that is deleted here keeps counting."""

    def find_failures() -> list[str]:
        pods = _pods(ctx, baseline.queries)
        failures = _failing_pods(ctx, baseline, pods)
        if deleted := tuple(_skip_backoff(ctx, pods or ())):
            baseline.deleted = tuple(
                {(pod.namespace, pod.owner, pod.node): pod for pod in baseline.deleted + deleted}.values()
            )
            _remember(ctx, baseline)
        return failures

    return _settle(ctx, find_failures)


def _skip_backoff(ctx: GuardContext, pods: Sequence[PodState]) -> Iterator[PodState]:
    """Delete the DaemonSet pods that a node's shutdown has failed, and yield them.

    Their controller would delete and replace them too, but after a backoff that doubles each time, up to 15 minutes.
    """
    ended = (pod for pod in pods if pod.owner_kind == "DaemonSet" and pod.has_ended and not pod.terminating)
    by_namespace = grouped((pod for pod in ended if pod.reason in _SHUTDOWN_REASONS), lambda pod: pod.namespace)
    for namespace, group in by_namespace.items():
        batch = group[:_DELETIONS_AT_ONCE]
        names = [pod.name for pod in batch]
        if ctx.api.run(kubectl(sh(t"--namespace={namespace} delete pod {names} --ignore-not-found --wait=false"))).ok:
            yield from batch


def _is_down(ctx: GuardContext, name: str) -> bool:
    """Whether the API has a node that is not Ready, and not in maintenance."""
    api = None if name in ctx.cluster.away else read_facts(ctx.api, (ApiState(),))[ApiState()]
    return api is not None and any(node.name == name and node.ready != "True" for node in api.nodes)


def _pods(ctx: GuardContext, queries: tuple[str, ...]) -> tuple[PodState, ...] | None:
    fact = PodStates(queries)
    return read_facts(ctx.api, (fact,))[fact]
