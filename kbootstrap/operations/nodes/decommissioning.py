"""Take a host out of its cluster without disruption: move its clients and pods first, and reset it last."""

from collections.abc import Collection, Mapping
from contextlib import ExitStack, suppress

from kbootstrap.components.etcd.alarms import DISARM
from kbootstrap.components.etcd.members import HAS_DATA, RETRY_HINT, query_members, remove_members
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.guards.catalogue import GUARDS
from kbootstrap.guards.context import GuardContext
from kbootstrap.guards.drain import has_node
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.reset.reset import plan_reset
from kbootstrap.operations.reset.target import Purpose, ResetOptions
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import script_stage
from kbootstrap.pki import paths
from kbootstrap.pki.rotation import exclusive_keys, parse_valid
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


class _SkipCleanup(Exception):
    """Raised to skip undoing a host's maintenance steps (e.g. not to uncordon it), because it leaves the cluster."""


def decommission(run: Run, ctx: GuardContext, options: ResetOptions, *, graceful: bool) -> None:
    """Drain the host, remove it from proxies, virtual IPs and etcd, and uninstall everything that kbootstrap installed.

    `ctx` has connections to the hosts that are part of the cluster; `run` also to those that lost their data,
    as etcd counts their members. Without `graceful`, the host is not drained: its pods and clients are not waited for.
    If a disruption budget blocks an eviction, the host is left unchanged. Safe to interrupt and run again.
    """
    with suppress(_SkipCleanup), ExitStack() as stack:
        if graceful:
            # The drain comes first, so that nothing else has changed if it fails.
            drain = ("drained",) if has_node(ctx) else ()
            apiserver = "apiserver-stopped" if ctx.host.is_etcd else "out-of-balancers"
            for guard in (*drain, "out-of-lvs", "vips-moved", apiserver):
                stack.enter_context(GUARDS[guard](ctx))
        if ctx.host.is_etcd or read_facts(ctx.connection, (HAS_DATA,))[HAS_DATA]:  # it may have lost only the role
            remove_members(ctx.cluster, run.connections, {ctx.host.name}, ctx.emit)
        planned = plan_reset(ctx.cluster, {ctx.host.name: ctx.connection}, options)
        script_stage(planned.plan).apply(run, planned.plan)
        if options.purpose == Purpose.REMOVE:
            for name, leftovers in planned.read_leftovers(run.connections).items():
                run.emit(Note("\n  ".join(("left on the host:", *leftovers)), name))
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


def disarm(cluster: Cluster, connections: Mapping[str, Connection], corrupt: Collection[str], emit: Sink) -> None:
    """Remove the diverged members of the `corrupt` hosts, and disarm the alarm. Draining a node needs writes."""
    remove_members(cluster, connections, corrupt, emit)
    host = next(member.host for member in query_members(cluster, connections) if member.is_healthy_voter)
    connections[host].run(DISARM).require("could not disarm etcd's CORRUPT alarm", hint=RETRY_HINT)
    emit(Note("etcd's CORRUPT alarm is disarmed"))


def lost_keys_warning(host: Host | None) -> str:
    """Return the warning for a host; None stands for one whose roles are unknown."""
    held, ending = [], []
    if host is None or host.is_control_plane:
        keys = "the keys of all CAs, of service account tokens and of the Secrets' encryption"
        held, ending = [keys if host else f"its certificates and, on a control-plane host, {keys}"], ["all"]
    elif host.is_node:
        held, ending = ["the certificates of its kubelet and its network daemons"], ["ca"]
    if host and host.is_etcd:
        held.append("etcd's data, and a certificate with full access to etcd")
        ending.append("etcd-ca")
    others = "the passwords and TLS keys that the inventory gives this host"
    if not held:
        return f"its disk, unless it was wiped, holds {others}: change them"
    return Advice(
        f"its disk, unless it was wiped, holds {'; '.join(held)}. {{}} ends their use; also change {others}",
        ("rotate", ending[0] if len(ending) == 1 else "all"),
    )
