"""`node drain`: take a host out of service for work by hand, until `node resume`.

The guards of a reboot move its clients away. Its daemons are then disabled, so that health checks keep it out, even
after a reboot of this host or of a proxy. Its etcd member keeps running: it can still help the quorum.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial

from kbootstrap.checks.catalogue import CheckContext, leaders_elected
from kbootstrap.components.control_plane import kube_apiserver, kube_controller_manager, kube_scheduler
from kbootstrap.components.endpoint import keepalived, nginx
from kbootstrap.components.etcd.members import members, query_members, read_members
from kbootstrap.engine.checks import wait_for_check
from kbootstrap.engine.selectors import named_host
from kbootstrap.errors import Advice, KbootstrapError, PreflightFailed, Problem
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.maintenance import Maintenance
from kbootstrap.facts.installed.renewal import pause_timer
from kbootstrap.guards.balancers import is_apiserver_ready, out_of_balancers, return_to_proxies
from kbootstrap.guards.context import GuardContext
from kbootstrap.guards.drain import drained, has_node
from kbootstrap.guards.lvs import out_of_lvs
from kbootstrap.guards.vips import any_can_take_vip, vips_moved
from kbootstrap.health.preflight.software import IS_MANAGED
from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import Member, quorum
from kbootstrap.operations.runner.proposal import Needs, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import steps_stage
from kbootstrap.records.maintenance import record_maintenance
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh
from kbootstrap.steps.effects import Evicts
from kbootstrap.transport.parallel import on_all

PHASE = "drain"

_OTHERS_HINT = Advice("{} shows which other hosts are down or in maintenance; bring them back first", "status")


@dataclass(frozen=True, slots=True)
class Drain:
    """Takes a host out of service, unless the cluster cannot do without it.

    The host is recorded as in maintenance last: until then, `up` undoes an interrupted drain.
    """

    name: str

    @property
    def request(self) -> Request:
        rollback = ("node", "resume", self.name)
        return Request(Kind.NODE_DRAIN, f"node drain {self.name}", (self.name,), rollback=rollback)

    def needs(self, cluster: Cluster) -> Needs:
        return Needs((named_host(cluster, self.name).name,), including=(self.name,))

    def propose(self, run: Run) -> Proposal[None]:
        cluster, name, guards = run.cluster, self.name, ExitStack()
        ctx = GuardContext(cluster, cluster.host(name), run.connections, run.owner.run, run.emit, run.allowed)
        if not read_facts(ctx.connection, (IS_MANAGED,))[IS_MANAGED]:
            hint = Advice("{} installs it", "up")
            raise PreflightFailed(f"{name} is not installed", hint=hint, code="node-not-installed")
        require_redundancy(ctx)
        require_node(ctx)
        warn_of_absence(ctx)

        def record() -> None:
            if cluster.settings.certificates.auto_renew:
                pause = pause_timer("the host is in maintenance")
                ctx.connection.run_script(pause).require("could not pause the renewal of certificates")
            record_maintenance(cluster, run.connections, Maintenance(name, run.owner.who, run.owner.since))
            guards.pop_all()  # without their cleanup, which would return the host to service

        steps = {**dict(_steps(ctx, guards)), "record it as in maintenance": record}
        stage = steps_stage(PHASE, name, steps, [Evicts((frozenset({name}),))] if ctx.host.is_node else [])
        return Proposal(run, [stage], around=lambda _run: guards)


def require_node(ctx: GuardContext) -> None:
    """Raise unless the API has the host's Node, if it should have one."""
    if ctx.host.is_node and not has_node(ctx):
        hint = Advice("{} joins it", "up")
        raise PreflightFailed(f"{ctx.host.name} is not a node of the cluster", hint=hint, code="node-not-installed")


def require_redundancy(ctx: GuardContext) -> None:
    """Raise PreflightFailed if etcd's quorum, the API or a virtual IP depends on the host."""
    if problems := [*_redundancy_problems(ctx)]:
        message = f"the cluster cannot do without {ctx.host.name}"
        raise PreflightFailed(message, problems, code="node-needed")


def _redundancy_problems(ctx: GuardContext) -> Iterator[Problem]:
    """Report what the cluster would lose with the host. Other hosts in maintenance count as lost."""
    cluster, host = ctx.cluster, ctx.host
    if host.is_etcd:
        left, needed = _votes(ctx)
        if left < needed:
            yield _lack(f"etcd needs {needed} members for its quorum, and would have {left}", cluster.etcd_members)
    apiservers = (other for other in cluster.control_planes if other != host and other.name in ctx.connections)
    if host.is_control_plane and not any(is_apiserver_ready(replace(ctx, host=other)) for other in apiservers):
        yield _lack("no other apiserver is ready", cluster.control_planes)
    if layout_of(cluster).tool and cluster.endpoint_host == str(host.address):
        yield Problem("its address is the API endpoint", hint="put a load balancer in front of the apiservers")
    holders = ctx.connections_to(other for other in cluster.vip_hosts if other != host)
    if host in cluster.vip_hosts and not any_can_take_vip(holders):
        yield _lack("no other host can take over the virtual IPs", cluster.vip_hosts)


def _votes(ctx: GuardContext) -> tuple[int, int]:
    """Return the number of healthy etcd voters on other hosts, and the quorum."""
    cluster = ctx.cluster
    if layout_of(cluster).tool:
        fact = layout_of(cluster).etcd_status
        others = ctx.connections_to(host for host in cluster.etcd_members if host != ctx.host)
        states = on_all(others, lambda _name, host: read_facts(host, (fact,))[fact]).values()
        return sum(bool(state and state.leader and not state.learner) for state in states), quorum(
            len(cluster.etcd_members)
        )
    voters = [member for member in members(cluster, read_members(cluster, ctx.connections)) if not member.learner]
    return len(_successors(ctx, voters)), quorum(len(voters) or len(cluster.etcd_members))


def _lack(what: str, peers: tuple[Host, ...]) -> Problem:
    alone = "it is the only host with this role: add more, or accept an outage and shut it down as it is"
    return Problem(what, hint=_OTHERS_HINT if len(peers) > 1 else alone)


def _successors(ctx: GuardContext, current: list[Member]) -> list[Member]:
    return [member for member in current if member.is_healthy_voter and member.host != ctx.host.name]


def warn_of_absence(ctx: GuardContext) -> None:
    """Warn of what stops working while the host is out of service."""
    cluster, host = ctx.cluster, ctx.host
    if host.is_worker and all(
        other == host or other.name in cluster.away for other in cluster.nodes if other.is_worker
    ):
        ctx.emit(Note("is the last worker in service: its pods stay Pending", host.name, "warning"))
    if cluster.endpoint_host == str(host.address):
        ctx.emit(
            Note("the cluster has no VIP: kubeconfigs with this host's address stop working", host.name, "warning")
        )


def _steps(ctx: GuardContext, guards: ExitStack) -> Iterator[tuple[str, Callable[[], object]]]:
    """Yield the title and function of each step. Pods go first, so that a blocked eviction changes nothing."""
    cluster, host = ctx.cluster, ctx.host
    if host.is_node:
        yield "cordon the node and evict its pods", lambda: guards.enter_context(drained(ctx))
    if host.is_control_plane:
        yield "disable the controller manager and the scheduler", partial(_disable_controllers, ctx)
    if host in cluster.vip_hosts:
        yield "hand over its virtual IPs", lambda: guards.enter_context(vips_moved(ctx))
        yield "disable keepalived", partial(_disable, ctx, keepalived.UNIT)
    if host.is_control_plane:
        yield "remove the apiserver from the proxies", lambda: guards.enter_context(out_of_balancers(ctx))
        yield "disable the apiserver", partial(_disable_apiserver, ctx)
    if host.is_control_plane and cluster.lvs is not None:
        yield "remove its proxy from LVS", lambda: guards.enter_context(out_of_lvs(ctx))
        yield "disable its proxy", partial(_disable, ctx, nginx.UNIT)
    if host.is_etcd:
        yield "hand over etcd's leadership, if it has it", partial(_move_leader, ctx)


def _disable(ctx: GuardContext, *units: str) -> None:
    seconds = ctx.cluster.settings.kube_apiserver.shutdown_delay_seconds + 2 * kube_apiserver.STOP_MARGIN_SECONDS
    names = sh(t"{units}")
    # Synced, because the power may be cut next.
    command = sh(t"systemctl disable --now --quiet {names} && sync --file-system /etc/systemd/system")
    ctx.connection.run(command, timeout=seconds * ctx.scale).require(f"could not disable {names}")


def _disable_controllers(ctx: GuardContext) -> None:
    _disable(ctx, kube_controller_manager.UNIT, kube_scheduler.UNIT)
    check = leaders_elected(CheckContext(ctx.cluster, ctx.host, ()))
    wait_for_check(check, ctx.host.name, {ctx.api.name: ctx.api}, ctx.scale)


def _disable_apiserver(ctx: GuardContext) -> None:
    _disable(ctx, kube_apiserver.UNIT)
    with suppress(KbootstrapError):  # only removes the proxies' markers, which `up` would take for leftovers
        return_to_proxies(ctx, seconds=1)


def _move_leader(ctx: GuardContext) -> None:
    current = [*query_members(ctx.cluster, ctx.connections)]
    if any(member.is_leader and member.host == ctx.host.name for member in current):
        for successor in _successors(ctx, current)[:1]:
            command = etcdctl_command(layout_of(ctx.cluster).etcdctl, "move-leader", f"{successor.id:x}", seconds=10)
            ctx.connection.run(command).require(f"could not make {successor.host} the leader of etcd")
