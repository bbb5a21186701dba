"""Drain a node: cordon it, evict its pods within their disruption budgets, and uncordon it afterward."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from kbootstrap.components.cluster.cordons import cordon, uncordon
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import Advice, CheckFailed, CommandFailed, KbootstrapError, Problem
from kbootstrap.facts.kubernetes.nodes import CORDONED
from kbootstrap.guards.blockers import data_loss_blockers, read_pods, read_workload, wait_for_blockers, webhook_blockers
from kbootstrap.guards.context import GuardContext
from kbootstrap.shell import Script, sh
from kbootstrap.waiting import retry

UNCORDON_SECONDS = 60.0
"""The timeout for an admission webhook for nodes to respond again. Its pods may have just moved."""

PAUSE_SECONDS = 2.0


@contextmanager
def drained(ctx: GuardContext) -> Iterator[None]:
    """Cordon the host's node and evict all pods except those of DaemonSets; uncordon it after the block.

    A failed drain leaves the node as it was; a failure in the block leaves it cordoned. A node that others cordoned
    stays cordoned. Raises CheckFailed with what blocks an eviction.
    """
    cordoned_by_us = _cordon(ctx)
    try:
        _evict(ctx)
    except KbootstrapError:
        if cordoned_by_us:
            with suppress(KbootstrapError):  # the drain's own failure matters more, and the next run uncordons
                _patch_node(ctx, uncordon(ctx.host.name))
        raise
    yield
    if cordoned_by_us:
        _uncordon(ctx)


def uncordon_drained(ctx: GuardContext) -> None:
    """Uncordon the host's node, unless someone else has cordoned it."""
    if not _is_cordoned_by_others(ctx):
        _uncordon(ctx)


def _uncordon(ctx: GuardContext) -> None:
    retry(lambda: _patch_node(ctx, uncordon(ctx.host.name)), UNCORDON_SECONDS * ctx.scale, PAUSE_SECONDS, CommandFailed)


def _cordon(ctx: GuardContext) -> bool:
    """Cordon the node. Return False if someone else has already cordoned it."""
    if _is_cordoned_by_others(ctx):
        return False
    _patch_node(ctx, cordon(ctx.host.name, ctx.run))
    return True


def _is_cordoned_by_others(ctx: GuardContext) -> bool:
    """Whether the node has a cordon that is not kbootstrap's. If so, a note tells the user."""
    node = ctx.read_node().body
    if node["spec"].get("unschedulable") and not node["metadata"].get("annotations", {}).get(CORDONED):
        ctx.note("is already cordoned and stays cordoned")
        return True
    return False


def _patch_node(ctx: GuardContext, command: Script) -> None:
    ctx.api.run(command).require(
        "the node cannot be changed in the API (cordon or uncordon)",
        hint=Advice("once the API accepts node updates, {} uncordons this node", "up"),
    )


def _evict(ctx: GuardContext) -> None:
    """Drain the cordoned node. Data loss is checked first, because kubectl's flags cannot exempt single pods."""
    _require_safe_eviction(ctx)
    settings = ctx.cluster.settings
    seconds = settings.timeouts.scaled(settings.upgrades.drain_seconds)
    options = sh(t"--ignore-daemonsets --delete-emptydir-data --force --timeout={seconds}s")
    command = kubectl(sh(t"drain {ctx.host.name} {options}"), timeout=60)
    done = ctx.api.run(command, timeout=seconds + 60)
    if done.ok:
        return
    budgets = _blocking_budgets(ctx)
    fix = "relax the budget (more replicas, or allow more to be unavailable)" if budgets else "fix the problems above"
    raise CheckFailed(
        f"could not be drained within {seconds} s" if done.seconds >= seconds else "could not be drained",
        host=ctx.host.name,
        output="\n".join([*(f"PodDisruptionBudget {budget}" for budget in budgets), done.errors]),
        hint=f"the node keeps serving its remaining pods; {fix}, then run the same command again",
    )


def _require_safe_eviction(ctx: GuardContext) -> None:
    """Raise CheckFailed if eviction would lose data or break a webhook. Pods may have arrived since the run began."""
    node = {ctx.host.name}

    def check() -> tuple[list[Problem], list[Problem]]:
        workload = read_pods(ctx.api, node)
        return [*data_loss_blockers(workload, node, ctx.allowed)], [*webhook_blockers(workload, node)]

    problems = wait_for_blockers(check, ctx.scale)
    if problems:
        raise CheckFailed(
            "cannot drain the node: its pods cannot be evicted safely, so none was evicted",
            host=ctx.host.name,
            output="\n".join(f"{problem.message}\n  {problem.hint}" for problem in problems),
            hint="the node keeps serving its pods; fix the problems above, then run the same command again",
        )


def _blocking_budgets(ctx: GuardContext) -> list[str]:
    """Describe the PodDisruptionBudgets that block evictions from this node; empty if the API cannot be read."""
    try:
        workload = read_workload(ctx.api, {ctx.host.name})
    except KbootstrapError:
        return []
    pods = workload.evicted_from({ctx.host.name})
    return [budget.description for budget in workload.budgets if any(budget.blocks_eviction(pod) for pod in pods)]


def has_node(ctx: GuardContext) -> bool:
    """Whether the host's Node exists. An interrupted run may have deleted it."""
    return ctx.host.is_node and ctx.read_node(may_be_missing=True).ok
