"""`node fence`: cut a host's power, confirm that it is off, and only then let its pods start elsewhere.

Three things can confirm it: `power.status`; a host that responded until its power was cut; or the operator. Any
evidence that the host is on overrules each of them. The absence of such evidence proves nothing: behind a network
partition, a host shows none either.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain

from kbootstrap.components.control_plane import etcd
from kbootstrap.engine.selectors import named_host
from kbootstrap.errors import Advice, CheckFailed, CommandFailed, InvalidInput, KbootstrapError, PreflightFailed
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.fencing import BoundPod
from kbootstrap.facts.kubernetes.nodes import OUT_OF_SERVICE
from kbootstrap.facts.kubernetes.volumes import LocalVolumes
from kbootstrap.facts.network.reachability import PeerPort, PeerPorts
from kbootstrap.guards.context import GuardContext
from kbootstrap.hosts.connect import connect_unidentified
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.hosts.power import expand_command, means_off, run_power_command
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.ports import KUBELET
from kbootstrap.operations.nodes.drain import require_redundancy, warn_of_absence
from kbootstrap.operations.nodes.out_of_service import PAUSE_SECONDS, read_node, set_taint, wait_for_pods
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import retry

COMMAND_SECONDS = 120.0
"""The timeout of `power.turn_off`."""
OFF_SECONDS = 20.0
"""How long the host may stay on after that command."""


STATUS_SECONDS = 20.0
"""The timeout of `power.status`."""
RENEWAL_FRACTION = 0.3
"""The part of its lease's duration in which a kubelet renews it: a quarter, plus jitter and the request."""


@dataclass(frozen=True, slots=True)
class Fence:
    """Fences a node. `powered_off` is the operator's statement that its host is off.

    The summary has the pods that leave the node.
    """

    name: str
    powered_off: bool = False

    @property
    def request(self) -> Request:
        rollback = ("node", "resume", self.name)
        return Request(Kind.NODE_FENCE, f"node fence {self.name}", (self.name,), rollback=rollback)

    def needs(self, cluster: Cluster) -> Needs:
        if not named_host(cluster, self.name).is_node:
            nodes = ", ".join(host.name for host in cluster.nodes)
            raise InvalidInput(f"{self.name} is not a node, so it has no pods to release", hint=f"nodes: {nodes}")
        return Needs((self.name,), optional=(self.name,), including=(self.name,))

    def propose(self, run: Run) -> Proposal[list[str]]:
        # The runner must not write its records to a host without power: each attempt would wait for a timeout.
        own, run = run.connections.get(self.name), run.without([self.name])
        ctx = GuardContext(run.cluster, run.cluster.host(self.name), run.connections, run.owner.run, run.emit)
        if run.cluster.control_planes == (ctx.host,):
            raise PreflightFailed(
                f"{self.name} is the only control-plane host: without it, there is no API to move its pods",
                hint="repair it, or see `kbootstrap manual disaster-recovery`",
                code="node-needed",
            )
        with _refusing():
            api, detail = read_node(ctx)
            if detail.node is None:
                hint = Advice("{} lists the nodes", "status")
                raise CheckFailed(f"the API has no node {self.name}", hint=hint, code="node-not-installed")
            if self.powered_off:
                _check_statement(ctx, own)
            cut = [] if self.powered_off else [*_power_stages(ctx, own)]
        pods = [pod for pod in detail.pods if pod.is_workload]
        warn_of_absence(ctx)
        for text in _pod_warnings(api, self.name, pods):
            run.emit(Note(text, self.name, "warning"))
        stage = partial(action, host=self.name)
        stages = [
            *cut,
            stage(
                "confirm-off",
                "confirm that the host is off",
                lambda _run: self._confirm_off(ctx, login=own is not None),
            ),
            stage("taint", f"set the taint {OUT_OF_SERVICE.key}", lambda _run: set_taint(ctx)),
            stage("release", "delete its pods", lambda _run: wait_for_pods(ctx, force=True)),
        ]
        return Proposal(run, stages, Prompt.YES_NO, summary=[str(pod) for pod in pods if pod.must_leave])

    def _confirm_off(self, ctx: GuardContext, *, login: bool) -> None:
        def check() -> None:
            power = () if self.powered_off else power_evidence(ctx)
            _require_none(ctx, chain(power, activity_evidence(ctx, login=login)))

        with _advising_manual_cut(ctx):
            retry(check, OFF_SECONDS * ctx.scale, PAUSE_SECONDS, KbootstrapError)


def _check_statement(ctx: GuardContext, own: Connection | None) -> None:
    """Raise CheckFailed if a host is evidently on that the operator says is off."""
    with suppress(CommandFailed):  # a BMC often loses power with its host
        _require_none(
            ctx, chain(["this machine can log in"] if own else (), network_evidence(ctx), power_evidence(ctx))
        )


def _power_stages(ctx: GuardContext, own: Connection | None) -> Iterator[Stage]:
    """Yield the power cut, unless the host is off already. Raises if it is unsafe, or could not be confirmed."""
    power, name = ctx.cluster.settings.power, ctx.host.name
    with _advising_manual_cut(ctx):
        if power.status and not any(power_evidence(ctx)):
            return  # some power commands fail for a host that is off
    if not power.turn_off:
        message = f"the inventory has no `power.turn_off` to cut the power of {name}"
        raise CheckFailed(message, hint=_manual_cut(ctx), code="power-unconfirmed")
    if not (power.status or any(network_evidence(ctx))):
        raise CheckFailed(
            f"{name} does not respond even now, so only `power.status` could tell a power cut from a network partition",
            hint=f"set that key in the inventory, or {_manual_cut(ctx)}",
            code="power-unconfirmed",
        )
    require_redundancy(ctx)
    if own:
        drain = layout_of(ctx.cluster).drain_command
        ctx.emit(Note(f"is running, and loses unsaved data; `{drain} {name}` moves pods gracefully", name, "warning"))
    command = expand_command(power.turn_off, ctx.host)

    def cut(_run: Run) -> None:
        if own:
            own.close()
        with _advising_manual_cut(ctx):
            run_power_command(command, COMMAND_SECONDS * ctx.scale)

    yield action("power-off", "cut the power", cut, host=name, effects=etcd.STOPS)


def _require_none(ctx: GuardContext, evidence: Iterator[str]) -> None:
    if reason := next(evidence, None):
        message = f"{ctx.host.name} is not off: {reason}"
        hint = f"check its address and `power` in the inventory, or {_manual_cut(ctx)}"
        raise CheckFailed(message, hint=hint, code="power-still-on")


def _manual_cut(ctx: GuardContext) -> str:
    """Return the advice as plain text: a program that follows advised commands must not vouch for the power."""
    return f"make sure yourself that it is off, and then run `kbootstrap node fence {ctx.host.name} --powered-off`"


@contextmanager
def _advising_manual_cut(ctx: GuardContext) -> Iterator[None]:
    try:
        yield
    except CommandFailed as error:
        error.host, error.code = ctx.host.name, "power-unconfirmed"
        error.hint = f"make that command work on this machine, or {_manual_cut(ctx)}"
        raise


@contextmanager
def _refusing() -> Iterator[None]:
    """Turn a check that fails before the first change into a refusal."""
    try:
        yield
    except (CheckFailed, CommandFailed) as error:
        refusal = PreflightFailed(str(error), hint=error.hint, code=error.code)
        refusal.command, refusal.output = error.command, error.output
        raise refusal from error


def _pod_warnings(api: Connection, node: str, pods: list[BoundPod]) -> Iterator[str]:
    """Yield why pods will not start elsewhere."""
    volumes = read_facts(api, (LocalVolumes(),))[LocalVolumes()] if any(pod.claims for pod in pods) else ()
    if volumes is None:
        yield "the API did not list the volumes; pods with a local volume stay Pending until the host returns"
    local = {(volume.namespace, volume.claim) for volume in volumes or () if volume.nodes == {node}}
    for pod in pods:
        if claims := sorted(claim for claim in pod.claims if (pod.namespace, claim) in local):
            yield f"{pod} cannot run elsewhere: the volume of its claim {', '.join(claims)} is on this host"
        if pod.tolerates and pod.grace_seconds is None:
            yield f"{pod} stays: it tolerates the taint"
        elif not pod.controller:
            yield f"{pod} is deleted for good: it has no controller"
        elif pod.controller == "StatefulSet" and pod.finalizers:
            yield f"{pod} is replaced only when its finalizers are removed: {', '.join(pod.finalizers)}"


def power_evidence(ctx: GuardContext) -> Iterator[str]:
    """Yield what `power.status` reports, unless that is "off" or the key is not set. Raises CommandFailed."""
    if template := ctx.cluster.settings.power.status:
        output = run_power_command(expand_command(template, ctx.host), STATUS_SECONDS * ctx.scale)
        if not means_off(output):
            yield f"`power.status` prints {output!r}"


def network_evidence(ctx: GuardContext) -> Iterator[str]:
    """Yield which control-plane hosts get a response from the kubelet's port; a refusal is one. Raises CheckFailed."""
    port = PeerPort(ctx.host.address, KUBELET)
    fact = PeerPorts((port,))
    host_facts = gather_facts_over(
        ctx.cluster, ctx.connections_to(ctx.cluster.control_planes), lambda _host: (fact,)
    ).seen
    if not host_facts:
        raise CheckFailed(f"no control-plane host could test {port}", hint="check SSH access to them")
    if witnesses := [name for name, facts in host_facts.items() if facts[fact][port] != "blocked"]:
        yield f"{port} responds to {', '.join(witnesses)}"


def activity_evidence(ctx: GuardContext, *, login: bool) -> Iterator[str]:
    """Yield evidence from the network, from SSH if `login` is set, and last from the node's lease, which takes time."""
    _, before = read_node(ctx)
    due = time.monotonic() + before.lease_seconds * RENEWAL_FRACTION
    yield from network_evidence(ctx)
    if login and _can_log_in(ctx):
        yield "this machine can log in"
    if before.node and before.node.ready != "Unknown":
        time.sleep(max(0.0, due - time.monotonic()))
    if read_node(ctx)[1].renewed != before.renewed:
        yield "its kubelet renews the node's lease"


def _can_log_in(ctx: GuardContext) -> bool:
    with connect_unidentified(ctx.cluster, (ctx.host,)) as (connections, _):
        return bool(connections)
