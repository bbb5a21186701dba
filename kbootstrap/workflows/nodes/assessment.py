"""Find everything that blocks replacing or removing hosts, before anything is changed."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from kbootstrap.engine.journal import parse_entries
from kbootstrap.errors import InvalidInput, KbootstrapError, PreflightFailed, Problem
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.installed.pki import ClusterRemnants
from kbootstrap.facts.installed.runs import HOST_JOURNAL, LastLines
from kbootstrap.facts.kubernetes.volumes import LocalVolume, LocalVolumes
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import Member, MemberState, UnsafeChange, removal_order
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.alarms import (
    NO_TRUSTED_MEMBER,
    corrupt_members,
    divergence_problem,
    has_corrupt_alarm,
)
from kbootstrap.workflows.converge.member_hints import unknown_members
from kbootstrap.workflows.converge.unknown_hosts import address_problem, moved_members
from kbootstrap.workflows.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.workflows.guards.drain_checks import Drains, drain_blockers
from kbootstrap.workflows.history import merge_runs
from kbootstrap.workflows.hosts.access import connect_reachable
from kbootstrap.workflows.hosts.etcd import HAS_DATA, members, read_members
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.nodes.remaining import cluster_without, with_stacked_etcd
from kbootstrap.workflows.nodes.volumes import LostClaim, lost_claims
from kbootstrap.workflows.status.diagnosis import degraded
from kbootstrap.workflows.status.status import Status, read_basic_status

REPLACE, REMOVE = "node replace", "node remove"

_REMAINS = ClusterRemnants()
_JOURNAL = LastLines(HOST_JOURNAL, 100)
_VOLUMES = LocalVolumes()


@dataclass(frozen=True, slots=True)
class NodeRequest:
    """A request to replace hosts or, with `removes`, to remove them permanently.

    `force`: proceed although the hosts are alive. `gone`: they will never return, so do not wait for them.
    """

    names: tuple[str, ...]
    removes: bool = False
    force: bool = False
    gone: bool = False
    allowed: AllowedLosses = NO_LOSSES
    """The data that their drains may delete permanently."""

    @property
    def command(self) -> str:
        """The `node remove` or `node replace` command for this request, for the run journal and for retry hints."""
        options = {
            "--force": self.force or self.allowed.force,
            "--gone": self.gone,
            "--delete-emptydir-data": self.allowed.delete_emptydir_data,
        }
        given = (option for option, is_given in options.items() if is_given)
        return " ".join((REMOVE if self.removes else REPLACE, *self.names, *given))

    def hosts(self, cluster: Cluster) -> tuple[Host, ...]:
        """Return the target hosts that are in the inventory. A host that is gone may already have been deleted."""
        return tuple(host for host in cluster.hosts if host.name in self.names)

    def remaining_cluster(self, cluster: Cluster) -> Cluster:
        """Return the cluster without the target hosts. Raises InvalidInput."""
        names = [host.name for host in self.hosts(cluster)] if self.gone else self.names
        return cluster_without(self.after_etcd_move(cluster), names)

    def after_etcd_move(self, cluster: Cluster) -> Cluster:
        """Return the cluster with stacked etcd if the request removes all etcd hosts without --gone, else `cluster`."""
        return with_stacked_etcd(cluster, self.names) if self.removes and not self.gone else cluster


@dataclass(frozen=True, slots=True)
class NodeAssessment:
    """The state of the hosts to replace or remove, and the problems that block the request."""

    request: NodeRequest
    members: tuple[Member, ...]
    alive: tuple[str, ...]
    """The target hosts with data that did not come from a replacement. They are reset first, in this order."""
    stale: tuple[str, ...]
    """The target hosts whose Node was registered by a previous machine."""
    problems: tuple[Problem, ...]
    skipped_workers: Mapping[str, str] = field(default_factory=dict)
    """The workers that cannot be read, with the reason. They do not block the run."""
    corrupt: tuple[str, ...] | None = None
    """The hosts whose members must go before etcd's CORRUPT alarm is disarmed; None without such an alarm."""
    lost_claims: tuple[LostClaim, ...] = ()
    """The claims whose data was only on hosts that are gone or reinstalled."""

    @property
    def sequence(self) -> tuple[str, ...]:
        """The hosts to replace or remove, in processing order."""
        return member_sequence(self.members, self.request)

    @property
    def leaving(self) -> tuple[Member, ...]:
        """The etcd members to remove."""
        order = self.request
        hosts = order.names if order.removes else self.alive
        return tuple(item for item in self.members if item.host in hosts or item.condition is MemberState.LOST)

    def serving(self, connections: Mapping[str, Connection]) -> dict[str, Connection]:
        """Return the connections to the hosts that are part of the cluster."""
        return _serving(connections, self.request, self.alive)

    def nodes_to_delete(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the names of the Node objects that the request deletes from the API."""
        names = self.request.names if self.request.removes else (*self.stale, *self.alive)
        no_nodes = {host.name for host in cluster.hosts if not host.is_node}
        return tuple(name for name in names if name not in no_nodes)

    def limit(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the `--limit` for `up` after the hosts are removed: all but unreachable workers; empty means all."""
        return (
            tuple(host.name for host in cluster.hosts if host.name not in self.skipped_workers)
            if self.skipped_workers
            else ()
        )

    def require(self, changed: str = "nothing was changed") -> "NodeAssessment":
        """Raise PreflightFailed with all blocking problems, if any."""
        if self.problems:
            raise PreflightFailed(
                f"`kbootstrap {self.request.command}` is not safe now; {changed}",
                self.problems,
                hint="fix the problems above, then run the same command again",
            )
        return self


def connect_and_assess(cluster: Cluster, order: NodeRequest) -> NodeAssessment:
    """Connect to all hosts and assess a request to replace or remove some. Changes nothing. Raises InvalidInput."""
    order.remaining_cluster(cluster)  # reject invalid input before waiting for connections
    with connect_reachable(cluster) as (connections, failures):
        return assess_request(cluster, connections, failures, order)


def assess_request(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    failures: Mapping[str, KbootstrapError],
    order: NodeRequest,
    *,
    recovering: bool = False,
) -> NodeAssessment:
    """Assess a request to replace or remove hosts. `failures` holds the errors of the hosts without a connection.

    `recovering`: an etcd alarm has just been disarmed, so daemons that it brought down may still be restarting.
    """
    moves_etcd = (stacked := order.after_etcd_move(cluster)) is not cluster
    cluster = stacked
    etcd_seen = read_members(cluster, connections)
    current = members(cluster, etcd_seen)
    has_alarm = not recovering and has_corrupt_alarm(cluster, etcd_seen)
    corrupt = corrupt_members(cluster, connections, etcd_seen) if has_alarm else ()
    own = {name: connections[name] for name in order.names if name in connections}
    seen = on_all(own, lambda _name, host: read_facts(host, (_REMAINS, _JOURNAL, HAS_DATA)))
    status = read_basic_status(cluster, connections, failures)
    _require_known(cluster, order, current, status)
    sequence = [name for name in member_sequence(current, order) if name in seen]
    alive = tuple(name for name in sequence if _is_alive(cluster.host(name), seen[name], current))
    # The pods and data of a host that is gone are not waited for.
    leaving = alive if order.force or (order.removes and not order.gone) else ()
    # Drain blockers cannot be resolved while etcd rejects writes, so they are checked after the alarm is cleared.
    drained = [name for name in leaving if cluster.host(name).is_node and not has_alarm]
    healthy = {member.host for member in current if member.is_healthy_voter} - {*(corrupt or ())}
    broken = {host.name for host in cluster.etcd_members} - healthy
    problems = [
        *_target_problems(order, failures, alive, broken),
        *(() if order.removes else unknown_members(cluster, current)),
        *(
            address_problem(host, member)
            for host, member in moved_members(cluster, etcd_seen)
            if host.name not in order.names
        ),
        *(() if moves_etcd else _etcd_problems(cluster, current, order)),  # a move checks the quorum at each step
        *_corruption_problems(corrupt, order),
        *(() if has_alarm or recovering else _health_problems(cluster, status, failures, order, current)),
        *drain_blockers(cluster, connections, Drains([{name} for name in drained], order.allowed), ignore),
        *_volume_problems(cluster, _serving(connections, order, alive), drained),
    ]
    # A host without kubelet files cannot have registered the existing Node.
    registered = {name for name, facts in seen.items() if any("kubelet" in path for path in facts[_REMAINS])}
    stale = tuple(name for name in seen if cluster.host(name).is_node and name not in registered)
    workers = {host.name for host in cluster.hosts if host.is_only_worker} - {*order.names}
    left_out = {name: str(failure) for name, failure in failures.items() if name in workers}
    lost = _lost_claims(cluster, connections, order, stale)
    return NodeAssessment(order, current, alive, stale, tuple(problems), left_out, corrupt if has_alarm else None, lost)


def member_sequence(current: Collection[Member], order: NodeRequest) -> tuple[str, ...]:
    """Return the hosts to replace or remove, in order. Those without an etcd member come first, because an interrupted
    run may have stopped their services. The others follow in an order that keeps etcd's quorum.
    """
    outcome = removal_order([*current], order.names)
    members = () if isinstance(outcome, UnsafeChange) else tuple(name for name in outcome if name in order.names)
    return (*(name for name in order.names if name not in members), *members)


def _serving(
    connections: Mapping[str, Connection], order: NodeRequest, alive: Collection[str]
) -> dict[str, Connection]:
    """Return the connections, except those to target hosts that are freshly installed machines."""
    return {name: item for name, item in connections.items() if name in alive or name not in order.names}


def _require_known(cluster: Cluster, order: NodeRequest, current: Collection[Member], status: Status) -> None:
    """Raise InvalidInput for a name that is in neither the inventory nor the cluster."""
    known = {host.name for host in cluster.hosts} | {member.host for member in current} | _node_names(status)
    unknown = [name for name in order.names if name not in known]
    if unknown and status.api:
        names, others = ", ".join(unknown), ", ".join(sorted(known))
        raise InvalidInput(f"no host, node or etcd member is named {names}", hint=f"known names: {others}")


def _node_names(status: Status) -> set[str]:
    return {node.name for node in status.api.nodes} if status.api else set()


def _is_alive(host: Host, facts: Facts, current: Collection[Member]) -> bool:
    """Whether the host has cluster data that did not come from an interrupted replacement."""
    if not (facts[HAS_DATA] if host.is_etcd else facts[_REMAINS]):
        return False
    last = next(iter(merge_runs(parse_entries(facts[_JOURNAL]))[-1:]), None)
    if last is None or last.outcome == "ok" or not last.command.startswith(REPLACE):
        return True
    belongs = not host.is_etcd or any(member.host == host.name for member in current)
    return not (belongs and host.name in last.command.split())


def _target_problems(
    order: NodeRequest, failures: Mapping[str, KbootstrapError], alive: Collection[str], broken: Collection[str]
) -> Iterator[Problem]:
    for name in order.names:
        failure = failures.get(name)
        if failure is not None and not order.gone:
            other = (
                "if it never comes back: `--gone`"
                if order.removes
                else f"a new machine must be reachable there; if there is none: `kbootstrap {REMOVE} {name} --gone`"
            )
            yield Problem(str(failure), hint="; ".join(filter(None, (failure.hint, other))))
        if name in alive and not (order.removes or order.force):
            forced = f"`kbootstrap {order.command} --force` removes and resets it first"
            yield Problem(
                f"{name}: it is still part of the cluster and has its data",
                hint=f"its etcd member is unhealthy: {forced}"
                if name in broken
                else f"`kbootstrap up` repairs what is wrong with it; {forced}",
            )


def _corruption_problems(corrupt: Collection[str] | None, order: NodeRequest) -> Iterator[Problem]:
    """Report a CORRUPT alarm that cannot be disarmed: every diverged member must be removed first."""
    if corrupt is None:
        yield NO_TRUSTED_MEMBER
    elif not {*corrupt} <= {*order.names}:
        yield divergence_problem(corrupt)


def _etcd_problems(cluster: Cluster, current: tuple[Member, ...], order: NodeRequest) -> Iterator[Problem]:
    """Report if etcd would lose its quorum. A quorum that is already lost is reported by the health check."""
    outcome = removal_order(current, order.names if order.removes or order.force else ())
    if current and isinstance(outcome, UnsafeChange):
        staying = [member for member in current if member.host not in order.names]
        no_others = "keep one of its members; if their data is damaged, `kbootstrap restore` a backup"
        yield Problem(f"etcd: {outcome.reason}", hint="bring its other members back first" if staying else no_others)
    others = {host.name for host in cluster.etcd_members} - {*order.names}
    lost = {member.host for member in current if member.condition is MemberState.LOST} & others
    if lost:
        yield Problem(f"etcd: {', '.join(sorted(lost))} has also lost its data", hint="add it to the same command")


def _local_volumes(cluster: Cluster, connections: Mapping[str, Connection]) -> tuple[LocalVolume, ...] | None:
    api = next((connections[host.name] for host in cluster.control_planes if host.name in connections), None)
    return read_facts(api, (_VOLUMES,))[_VOLUMES] if api else None


def _lost_claims(
    cluster: Cluster, connections: Mapping[str, Connection], order: NodeRequest, stale: Collection[str]
) -> tuple[LostClaim, ...]:
    """Return the PersistentVolumeClaims whose data is already lost. They never block removing or replacing a host."""
    gone = order.names if order.gone else stale if order.removes else ()
    replacements = {} if order.removes else {name: connections[name] for name in stale}
    if not (gone or replacements):
        return ()
    volumes = _local_volumes(cluster, _serving(connections, order, ()))
    return lost_claims(cluster, volumes or (), gone, replacements)


def _volume_problems(
    cluster: Cluster, connections: Mapping[str, Connection], drained: Collection[str]
) -> Iterator[Problem]:
    """Report local volumes that would be lost with their nodes. A pod that uses one would wait forever."""
    if not drained:
        return
    volumes = _local_volumes(cluster, connections)
    if volumes is None:
        yield Problem(
            "cannot list the affected volumes from the API, so it is unknown whether local data would be lost",
            hint="`kbootstrap status` shows what is wrong with the API",
        )
    for volume in volumes or ():
        if volume.nodes <= {*drained}:
            yield Problem(
                f"{volume.namespace}/{volume.claim}: its volume is only on {', '.join(sorted(volume.nodes))}",
                hint="save its data, then have it deleted with the pod:"
                f" `kubectl -n {volume.namespace} delete pvc {volume.claim} --wait=false`",
            )


def _health_problems(
    cluster: Cluster,
    status: Status,
    failures: Mapping[str, KbootstrapError],
    order: NodeRequest,
    current: Collection[Member],
) -> Iterator[Problem]:
    """Report other unhealthy parts of the cluster, ignoring workers and nodes that are not in the inventory."""
    workers = {host.name for host in cluster.hosts if host.is_only_worker}
    ignored = workers | {*order.names} | _node_names(status) - {host.name for host in cluster.hosts}
    has_role = {host.name for host in cluster.etcd_members}
    if any(member.host not in has_role for member in current if member.is_healthy_voter):
        # etcd is moving: `status` counts the hosts that have not joined yet as failed members.
        ignored |= {"etcd", *(has_role - {member.host for member in current if not member.learner} - {*failures})}
    for problem in degraded(status, cluster.settings):
        if problem.where not in ignored:
            dead = "bring it back; if it is also dead, add it to the same command"
            yield Problem(problem.text, hint=dead if problem.where in failures else problem.hint)
