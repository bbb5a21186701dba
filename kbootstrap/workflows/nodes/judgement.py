"""What speaks against replacing hosts, or taking them out: all of it, before anything is touched."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from kbootstrap.engine.journal import parse_entries
from kbootstrap.errors import InvalidInput, KbootstrapError, PreflightFailed, Problem
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts, read
from kbootstrap.facts.pki import ClusterRemains
from kbootstrap.facts.runs import HOST_JOURNAL, LastLines
from kbootstrap.facts.volumes import LocalVolume, LocalVolumes
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.membership import Condition, Member, Refusal, departures
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.alarms import NO_TRUSTED_MEMBER, corrupt_members, diverged, has_corrupt_alarm
from kbootstrap.workflows.converge.members import strangers
from kbootstrap.workflows.converge.outsiders import moved, wrong_address
from kbootstrap.workflows.guards.ahead import Drains, in_the_way
from kbootstrap.workflows.guards.obstacles import NO_LOSSES, Losses
from kbootstrap.workflows.history import merge
from kbootstrap.workflows.hosts.access import reached
from kbootstrap.workflows.hosts.etcd import HAS_DATA, members, read_members
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.nodes.remaining import remaining, with_stacked_etcd
from kbootstrap.workflows.nodes.volumes import LostClaim, lost_claims
from kbootstrap.workflows.status.diagnosis import degraded
from kbootstrap.workflows.status.status import Status, status_through

REPLACE, REMOVE = "node replace", "node remove"

_REMAINS = ClusterRemains()
_JOURNAL = LastLines(HOST_JOURNAL, 100)
_VOLUMES = LocalVolumes()
_KUBELET = "kubelet"


@dataclass(frozen=True, slots=True)
class Order:
    """What is asked for: which hosts are replaced, or with `removes` taken out for good.

    `force`: although they are alive. `gone`: they never come back, so that nobody waits for them.
    """

    names: tuple[str, ...]
    removes: bool = False
    force: bool = False
    gone: bool = False
    allowed: Losses = NO_LOSSES
    """What their drains may delete for good."""

    @property
    def command(self) -> str:
        """For the journal, and for who runs it again."""
        options = {
            "--force": self.force or self.allowed.force,
            "--gone": self.gone,
            "--delete-emptydir-data": self.allowed.delete_emptydir_data,
        }
        given = (option for option, is_given in options.items() if is_given)
        return " ".join((REMOVE if self.removes else REPLACE, *self.names, *given))

    def hosts(self, cluster: Cluster) -> tuple[Host, ...]:
        """Those that the inventory has: who is gone may have left it before."""
        return tuple(host for host in cluster.hosts if host.name in self.names)

    def rest(self, cluster: Cluster) -> Cluster:
        """The cluster without the hosts in question. Raises InvalidInput."""
        names = [host.name for host in self.hosts(cluster)] if self.gone else self.names
        return remaining(self.after_etcd_move(cluster), names)

    def after_etcd_move(self, cluster: Cluster) -> Cluster:
        """The cluster with etcd on the control plane if all etcd hosts are removed alive; else `cluster` itself."""
        return with_stacked_etcd(cluster, self.names) if self.removes and not self.gone else cluster


@dataclass(frozen=True, slots=True)
class Case:
    """The hosts in question as they are, and how the others are without them."""

    order: Order
    members: tuple[Member, ...]
    alive: tuple[str, ...]
    """Those that have data which no replacement has brought there: to be reset before anything else, in this order."""
    stale: tuple[str, ...]
    """Those whose node is another machine's."""
    problems: tuple[Problem, ...]
    left_out: Mapping[str, str] = field(default_factory=dict)
    """Workers that cannot be read, and why: they are no reason to wait."""
    corrupt: tuple[str, ...] | None = None
    """The hosts whose members must go before etcd's CORRUPT alarm is disarmed; None without such an alarm."""
    lost: tuple[LostClaim, ...] = ()
    """The claims whose data were only on hosts that are gone or bare."""

    @property
    def sequence(self) -> tuple[str, ...]:
        """The hosts in question, one after another."""
        return in_sequence(self.members, self.order)

    @property
    def leaving(self) -> tuple[Member, ...]:
        """The etcd members that go."""
        order = self.order
        hosts = order.names if order.removes else self.alive
        return tuple(one for one in self.members if one.host in hosts or one.condition is Condition.LOST)

    def serving(self, connections: Mapping[str, Connection]) -> dict[str, Connection]:
        """Those to hosts that are part of the cluster."""
        return _serving(connections, self.order, self.alive)

    def forgotten(self, cluster: Cluster) -> tuple[str, ...]:
        """The hosts in question whose nodes go."""
        names = self.order.names if self.order.removes else (*self.stale, *self.alive)
        no_nodes = {host.name for host in cluster.hosts if not host.is_node}
        return tuple(name for name in names if name not in no_nodes)

    def limit(self, cluster: Cluster) -> tuple[str, ...]:
        """The hosts that `up` is about afterwards; empty for all."""
        return tuple(host.name for host in cluster.hosts if host.name not in self.left_out) if self.left_out else ()

    def require(self, changed: str = "nothing was changed") -> "Case":
        """Raises PreflightFailed with everything that speaks against it."""
        if self.problems:
            raise PreflightFailed(
                f"`kbootstrap {self.order.command}` is not safe now; {changed}",
                self.problems,
                hint="mend what is named above, then run the same command again",
            )
        return self


def examined(cluster: Cluster, order: Order) -> Case:
    """Reads all hosts, and changes nothing. Raises InvalidInput."""
    order.rest(cluster)  # before anybody is waited for
    with reached(cluster) as (connections, failures):
        return judge(cluster, connections, failures, order)


def judge(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    failures: Mapping[str, KbootstrapError],
    order: Order,
    *,
    recovering: bool = False,
) -> Case:
    """The same through connections that are there; `failures` says why there is none to other hosts.

    `recovering`: an alarm has just been disarmed, so daemons that it brought down may still be restarting.
    """
    before, cluster = cluster, order.after_etcd_move(cluster)
    told = read_members(cluster, connections)
    there = members(cluster, told)
    has_alarm = not recovering and has_corrupt_alarm(cluster, told)
    corrupt = corrupt_members(cluster, connections, told) if has_alarm else ()
    own = {name: connections[name] for name in order.names if name in connections}
    seen = on_all(own, lambda _name, host: read(host, (_REMAINS, _JOURNAL, HAS_DATA)))
    status = status_through(cluster, connections, failures)
    _require_known(cluster, order, there, status)
    sequence = [name for name in in_sequence(there, order) if name in seen]
    alive = tuple(name for name in sequence if _is_alive(cluster.host(name), seen[name], there))
    # Nobody waits for the pods of a host that is gone, nor for their data.
    leaving = alive if order.force or (order.removes and not order.gone) else ()
    # What is in the way of a drain cannot be resolved while etcd rejects writes: it is checked after the alarm.
    drained = [name for name in leaving if cluster.host(name).is_node and not has_alarm]
    healthy = {member.host for member in there if member.serves} - {*(corrupt or ())}
    broken = {host.name for host in cluster.etcd_members} - healthy
    problems = [
        *_own(order, failures, alive, broken),
        *(() if order.removes else strangers(cluster, there)),
        *(wrong_address(host, member) for host, member in moved(cluster, told) if host.name not in order.names),
        *(_of_etcd(cluster, there, order) if cluster is before else ()),  # a move checks the quorum at each step
        *_of_corruption(corrupt, order),
        *(() if has_alarm or recovering else _others(cluster, status, failures, order, there)),
        *in_the_way(cluster, connections, Drains([{name} for name in drained], order.allowed), ignore),
        *_volumes(cluster, _serving(connections, order, alive), drained),
    ]
    stale = tuple(name for name, facts in seen.items() if cluster.host(name).is_node and not _has_kubelet(facts))
    return Case(
        order=order,
        members=there,
        alive=alive,
        stale=stale,
        problems=tuple(problems),
        left_out={
            name: str(failure)
            for name, failure in failures.items()
            if name not in order.names and cluster.host(name).is_only_worker
        },
        corrupt=corrupt if has_alarm else None,
        lost=_lost(cluster, connections, order, stale),
    )


def in_sequence(there: Collection[Member], order: Order) -> tuple[str, ...]:
    """The hosts in question, one after another: first those without an etcd member, as a run that was cut short may
    have stopped what runs on them; then the others in the order in which etcd can do without their members.
    """
    way = departures([*there], order.names)
    members = () if isinstance(way, Refusal) else tuple(name for name in way if name in order.names)
    return (*(name for name in order.names if name not in members), *members)


def _serving(connections: Mapping[str, Connection], order: Order, alive: Collection[str]) -> dict[str, Connection]:
    """Without hosts in question that are bare machines."""
    return {name: one for name, one in connections.items() if name in alive or name not in order.names}


def _require_known(cluster: Cluster, order: Order, there: Collection[Member], status: Status) -> None:
    """Raises InvalidInput for a name that neither the inventory nor the cluster has."""
    known = {host.name for host in cluster.hosts} | {member.host for member in there} | _nodes(status)
    unknown = [name for name in order.names if name not in known]
    if unknown and status.api:
        names, others = ", ".join(unknown), ", ".join(sorted(known))
        raise InvalidInput(f"no host, node or etcd member is called {names}", hint=f"there are: {others}")


def _nodes(status: Status) -> set[str]:
    return {node.name for node in status.api.nodes} if status.api else set()


def _is_alive(host: Host, facts: Facts, there: Collection[Member]) -> bool:
    """Whether it has what made it part of a cluster, and no replacement that was cut short has brought that there."""
    if not (facts[HAS_DATA] if host.is_etcd else facts[_REMAINS]):
        return False
    last = next(iter(merge(parse_entries(facts[_JOURNAL]))[-1:]), None)
    if last is None or last.outcome == "ok" or not last.command.startswith(REPLACE):
        return True
    belongs = not host.is_etcd or any(member.host == host.name for member in there)
    return not (belongs and host.name in last.command.split())


def _has_kubelet(facts: Facts) -> bool:
    """Whether it may have registered the node that there is."""
    return any(_KUBELET in path for path in facts[_REMAINS])


def _own(
    order: Order, failures: Mapping[str, KbootstrapError], alive: Collection[str], broken: Collection[str]
) -> Iterator[Problem]:
    for name in order.names:
        failure = failures.get(name)
        if failure is not None and not order.gone:
            other = (
                "if it never comes back: `--gone`"
                if order.removes
                else f"a bare machine has to answer there; if there will be none: `kbootstrap {REMOVE} {name} --gone`"
            )
            yield Problem(str(failure), hint="; ".join(filter(None, (failure.hint, other))))
        if name in alive and not (order.removes or order.force):
            forced = f"`kbootstrap {order.command} --force` takes it out and everything off it, first"
            yield Problem(
                f"{name}: it is part of the cluster, with its data",
                hint=f"its etcd member is unhealthy: {forced}"
                if name in broken
                else f"`kbootstrap up` repairs what is wrong with it; {forced}",
            )


def _of_corruption(corrupt: Collection[str] | None, order: Order) -> Iterator[Problem]:
    """A CORRUPT alarm is only disarmed when every diverged member goes."""
    if corrupt is None:
        yield NO_TRUSTED_MEMBER
    elif not {*corrupt} <= {*order.names}:
        yield diverged(corrupt)


def _of_etcd(cluster: Cluster, there: tuple[Member, ...], order: Order) -> Iterator[Problem]:
    """Whether it keeps its quorum; that there is none now is said by its condition."""
    way = departures(there, order.names if order.removes or order.force else ())
    if there and isinstance(way, Refusal):
        staying = [member for member in there if member.host not in order.names]
        no_others = "keep one of its members; if their data is damaged, `kbootstrap restore` a backup"
        yield Problem(f"etcd: {way.reason}", hint="bring its other members back first" if staying else no_others)
    others = {host.name for host in cluster.etcd_members} - {*order.names}
    lost = {member.host for member in there if member.condition is Condition.LOST} & others
    if lost:
        yield Problem(f"etcd: {', '.join(sorted(lost))} has lost its data as well", hint="name it in the same command")


def _local_volumes(cluster: Cluster, connections: Mapping[str, Connection]) -> tuple[LocalVolume, ...] | None:
    api = next((connections[host.name] for host in cluster.control_planes if host.name in connections), None)
    return read(api, (_VOLUMES,))[_VOLUMES] if api else None


def _lost(
    cluster: Cluster, connections: Mapping[str, Connection], order: Order, stale: Collection[str]
) -> tuple[LostClaim, ...]:
    """The claims whose data are gone already. They never keep a dead host from being removed or replaced."""
    gone = order.names if order.gone else stale if order.removes else ()
    replacements = {} if order.removes else {name: connections[name] for name in stale}
    if not (gone or replacements):
        return ()
    volumes = _local_volumes(cluster, _serving(connections, order, ()))
    return lost_claims(cluster, volumes or (), gone, replacements)


def _volumes(cluster: Cluster, connections: Mapping[str, Connection], drained: Collection[str]) -> Iterator[Problem]:
    """Those that would go with their nodes. A pod that has one waits for it for good."""
    if not drained:
        return
    volumes = _local_volumes(cluster, connections)
    if volumes is None:
        yield Problem(
            "the API does not say which volumes would go", hint="`kbootstrap status` says what is wrong with it"
        )
    for volume in volumes or ():
        if volume.nodes <= {*drained}:
            yield Problem(
                f"{volume.namespace}/{volume.claim}: its volume is on {', '.join(sorted(volume.nodes))} alone",
                hint="save its data, then let it go with the pod:"
                f" `kubectl -n {volume.namespace} delete pvc {volume.claim} --wait=false`",
            )


def _others(
    cluster: Cluster, status: Status, failures: Mapping[str, KbootstrapError], order: Order, there: Collection[Member]
) -> Iterator[Problem]:
    """Everybody else whom the cluster depends on is well; workers are not asked for that, nor nodes without a host."""
    workers = {host.name for host in cluster.hosts if host.is_only_worker}
    spared = workers | {*order.names} | _nodes(status) - {host.name for host in cluster.hosts}
    has_role = {host.name for host in cluster.etcd_members}
    if any(member.host not in has_role for member in there if member.serves):
        # etcd is moving: `status` counts the hosts that have not joined yet as failed members.
        spared |= {"etcd", *(has_role - {member.host for member in there if not member.learner} - {*failures})}
    for trouble in degraded(status, cluster.settings):
        if trouble.where not in spared:
            dead = "bring it back; if it is dead as well, name it in the same command"
            yield Problem(f"{trouble.where}: {trouble.what}", hint=dead if trouble.where in failures else trouble.next)
