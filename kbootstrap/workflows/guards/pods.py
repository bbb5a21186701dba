"""Check that work on a host leaves no more pods unhealthy than before."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from kbootstrap.errors import CheckFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.pods import ALL_PODS, PodState, PodStates, newly_unhealthy, on_node, replica_queries
from kbootstrap.workflows.guards.context import GuardContext

SETTLE_SECONDS = 180.0
"""The timeout for moved pods to become ready, which includes pulling images and attaching volumes."""

POLL_SECONDS = 1.0


@contextmanager
def no_new_failures(ctx: GuardContext) -> Iterator[None]:
    """After the block, wait until no pod owner has more unhealthy pods than before. Raises CheckFailed, listing them.

    On a node, only the owners of its pods are watched. The check is skipped if the pods could not be listed before
    the block.
    """
    queries: tuple[str, ...] = (on_node(ctx.host.name) if ctx.host.is_node else ALL_PODS,)
    before = _pods(ctx, queries)
    if before and ctx.host.is_node and (replicas := [*replica_queries(before)]):
        queries = (*queries, *replicas)
        before = _pods(ctx, queries)
    yield
    if before is None:
        ctx.note("the pods could not be listed beforehand, so new pod failures cannot be detected")
        return
    deadline = time.monotonic() + SETTLE_SECONDS * ctx.scale
    while True:
        after = _pods(ctx, queries)
        failing = None if after is None else newly_unhealthy(before, after)
        if failing == []:
            return
        if time.monotonic() >= deadline:
            raise CheckFailed(
                f"previously healthy pods are not ready after {SETTLE_SECONDS * ctx.scale:.0f} s",
                host=ctx.host.name,
                output="\n".join(pod.description for pod in failing) if failing else "cannot list pods from the API",
                hint="kubectl describe pod shows why; `kbootstrap status` shows how to continue once they are ready",
            )
        time.sleep(POLL_SECONDS)


def _pods(ctx: GuardContext, queries: tuple[str, ...]) -> tuple[PodState, ...] | None:
    fact = PodStates(queries)
    return read_facts(ctx.api, (fact,))[fact]
