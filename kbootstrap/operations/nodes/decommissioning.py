"""Remove a running host from its cluster without disruption: move its clients and pods first, reset it last."""

from collections.abc import Mapping
from contextlib import ExitStack, suppress

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.reset.reset import plan_reset
from kbootstrap.operations.reset.steps import ResetOptions
from kbootstrap.pki import paths
from kbootstrap.pki.rotation import exclusive_keys, parse_valid
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import script_stage
from kbootstrap.workflows.guards.catalogue import GUARDS
from kbootstrap.workflows.guards.context import GuardContext
from kbootstrap.workflows.hosts.etcd import HAS_DATA, remove_members
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.operation.request import Kind
from kbootstrap.workflows.operation.run import Run


class _SkipCleanup(Exception):
    """Raised to skip undoing a host's maintenance steps (e.g. not to uncordon it), because it leaves the cluster."""


def decommission(run: Run, ctx: GuardContext, *, graceful: bool) -> None:
    """Drain the host, remove it from proxies, virtual IPs and etcd, and uninstall everything that kbootstrap installed.

    `ctx` has connections to the hosts that are part of the cluster; `run` also to those that lost their data,
    as etcd counts their members. Without `graceful`, the host is not drained: its pods and clients are not waited for.
    If a disruption budget blocks an eviction, the host is left unchanged. Safe to interrupt and run again.
    """
    with suppress(_SkipCleanup), ExitStack() as stack:
        if graceful:
            # The drain comes first, so that nothing else has changed if it fails.
            drain = ("drained",) if _has_node(ctx) else ()
            apiserver = "apiserver-stopped" if ctx.host.is_etcd else "out-of-balancers"
            for guard in (*drain, "out-of-lvs", "vips-moved", apiserver):
                stack.enter_context(GUARDS[guard](ctx))
        if ctx.host.is_etcd or read_facts(ctx.connection, (HAS_DATA,))[HAS_DATA]:  # it may have lost only the role
            remove_members(ctx.cluster, run.connections, {ctx.host.name}, ctx.emit)
        removal = ResetOptions(rejoins=run.request.kind == Kind.NODE_REPLACE)
        reset = script_stage(run, plan_reset(ctx.cluster, {ctx.host.name: ctx.connection}, removal))
        reset.apply(reset.plan)
        raise _SkipCleanup


def require_keys_elsewhere(cluster: Cluster, leaving: Host, connections: Mapping[str, Connection]) -> None:
    """Raise PreflightFailed if resetting the host would delete the last copy of an encryption key."""
    if not leaving.is_control_plane:
        return
    file = PathState(paths.ENCRYPTION_CONFIG)
    hosts = {host.name: connections[host.name] for host in cluster.control_planes if host.name in connections}
    configs = parse_valid(on_all(hosts, lambda _name, host: read_facts(host, (file,))[file].content))
    own = configs.pop(leaving.name, None)
    if own and (keys := exclusive_keys(own, [*configs.values()])):
        raise PreflightFailed(
            f"{leaving.name} was left unchanged: no other control-plane host has all its encryption keys",
            [Problem(f"only {leaving.name} has {key}", file=str(file.path)) for key in keys],
            hint=Advice("{} copies them to the other hosts in its first phase; then run this command again", "up"),
            code="node-has-last-key",
        )


def _has_node(ctx: GuardContext) -> bool:
    """Whether the host's Node exists. An interrupted run may have deleted it."""
    if not ctx.host.is_node:
        return False
    result = ctx.api.run(kubectl(f"get node {ctx.host.name} --ignore-not-found --output=name"))
    return bool(result.require("the node cannot be read from the API").text.strip())
