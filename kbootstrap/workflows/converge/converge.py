"""What differs between the hosts and what they should be by a playbook and the inventory, and making it so."""

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from kbootstrap.components.node.data_path import data_path_facts, data_path_faults
from kbootstrap.engine.journal import now
from kbootstrap.engine.lock import Owner, new_owner
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import limited
from kbootstrap.errors import InvalidInput, KbootstrapError, PreflightFailed
from kbootstrap.events import Sink
from kbootstrap.facts.fact import Fact
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.membership import NOBODY_LEAVING
from kbootstrap.model.versions import Version
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.alarms import require_clearable_alarms
from kbootstrap.workflows.converge.apply import exclusive, execute
from kbootstrap.workflows.converge.etcd_move import leaving_members, require_no_move, require_same_cluster
from kbootstrap.workflows.converge.former import tell_former
from kbootstrap.workflows.converge.ingresses import ingress_facts, warn_of_ingresses
from kbootstrap.workflows.converge.losses import Confirm, decline
from kbootstrap.workflows.converge.newcomers import LOOK as MEMBERSHIP
from kbootstrap.workflows.converge.newcomers import newcomers
from kbootstrap.workflows.converge.node_ports import warn_of_node_ports
from kbootstrap.workflows.converge.outsiders import NODES, require_own_members, require_quorum_meanwhile
from kbootstrap.workflows.converge.pod_ranges import require_informed_controllers
from kbootstrap.workflows.converge.releases import ETCD, VERSIONS, require_installed_version, require_way_for_etcd
from kbootstrap.workflows.converge.services import require_moved
from kbootstrap.workflows.converge.settled import require_settled, settled_facts
from kbootstrap.workflows.guards.ahead import Drains, drained_nodes, foretell, require_drains
from kbootstrap.workflows.guards.obstacles import NO_LOSSES, Losses
from kbootstrap.workflows.hosts.access import reached, require_all
from kbootstrap.workflows.planning.supplies import release_of
from kbootstrap.workflows.planning.survey import FirstLook, Survey, first_look, make_survey
from kbootstrap.workflows.preflight.judgement import preflight_facts, require_fit


class PlanOutdated(KbootstrapError):
    """The hosts, or the inventory, have changed since a plan was saved."""


@dataclass(frozen=True, slots=True)
class SavedPlan:
    """What `plan --out` keeps: which changes, and a fingerprint of the states they lead to. No secrets."""

    cluster: str
    made: str
    fingerprint: str
    changes: tuple[str, ...]

    def to_json(self) -> str:
        return json.dumps(
            {
                "kind": "kbootstrap-plan/v1",
                "cluster": self.cluster,
                "made": self.made,
                "fingerprint": self.fingerprint,
                "changes": list(self.changes),
            },
            indent=2,
        )


def change_lines(plan: Plan) -> tuple[str, ...]:
    """Every change as `host: phase: title`."""
    return tuple(f"{task.host}: {task.phase}: {change.title}" for task in plan.tasks for change in task.changes)


def saved(cluster: Cluster, plan: Plan) -> SavedPlan:
    """The plan in the form that is kept."""
    return SavedPlan(cluster.name, now(), plan.fingerprint, change_lines(plan))


def load_saved(path: Path) -> SavedPlan:
    """Reads a saved plan. Raises InvalidInput when it is none."""
    try:
        value = json.loads(path.read_text(encoding="utf-8"))
        if value["kind"] != "kbootstrap-plan/v1":
            raise ValueError(f"its kind is {value['kind']!r}")
        return SavedPlan(value["cluster"], value["made"], value["fingerprint"], tuple(value["changes"]))
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise InvalidInput(f"{path} is not a saved plan: {error}", hint="make one with `plan --out`") from error


@dataclass(frozen=True, slots=True)
class Goal:
    """What to do: a playbook, where a user's own has its files, and the hosts (names and roles; empty: all)."""

    playbook: Playbook
    folder: Path = Path()
    limit: tuple[str, ...] = ()


def plan(cluster: Cluster, goal: Goal, emit: Sink) -> Plan:
    """What running the playbook would change now. Reads the hosts and changes nothing."""
    with connected(cluster, goal.limit) as connections:
        found = checked_survey(cluster, connections, goal, emit).plan
        foretell(cluster, connections, Drains(drained_nodes(found)), emit)
        return found


Before = Callable[[Cluster, Mapping[str, Connection], Owner], Cluster]
"""What is done to the hosts of the goal when they are locked, and nothing has been read yet; and what the
cluster is to be then."""

Around = Callable[[Cluster, Mapping[str, Connection], Survey, Sink], AbstractContextManager[None]]
"""What surrounds the execution of the plan, while the hosts are locked."""

Refused = Callable[[Mapping[str, Connection], Owner], None]
"""What is done to these hosts when the run is refused before its first change."""


def converge(
    cluster: Cluster,
    goal: Goal,
    emit: Sink,
    *,
    command: str,
    only: SavedPlan | None = None,
    before: Before = lambda cluster, _connections, _owner: cluster,
    around: Around = lambda _cluster, _connections, _survey, _emit: nullcontext(),
    refused: Refused = lambda _connections, _owner: None,
    allowed: Losses = NO_LOSSES,
    confirm: Confirm = decline,
) -> Plan:
    """Brings the hosts to what the playbook and the inventory say, and passes the playbook's checks.

    `command` is what the journal and the lock will say. With `only`, executes exactly that plan or refuses. Drains
    delete for good only what is `allowed`, and changes that lose data are made only if `confirm` agrees. Raises Locked
    while somebody else changes the cluster, and PreflightFailed before anything is changed.
    """
    owner = new_owner(command)
    with connected(cluster, goal.limit) as connections, exclusive(cluster, connections, owner, emit) as run:
        wanted = {host.name for host in limited(cluster, goal.limit)}
        concerned = {name: host for name, host in connections.items() if name in wanted}
        cluster = before(cluster, concerned, owner)
        try:
            survey = checked_survey(cluster, connections, goal, run.emit)
            if only is not None:
                _require_same(only, saved(cluster, survey.plan))
            require_drains(cluster, connections, Drains(drained_nodes(survey.plan), allowed), run.emit)
        except PreflightFailed:
            refused(concerned, owner)
            raise
        run.allowed, run.confirm = allowed, confirm
        with around(cluster, connections, survey, run.emit):
            return execute(cluster, connections, survey, run)


@contextmanager
def connected(cluster: Cluster, limit: Sequence[str] = ()) -> Iterator[dict[str, Connection]]:
    """Connections to the hosts wished for, and to what can be reached of the control plane, which has the keys, of
    etcd, which knows its members, and of the load balancers, which must be told when an apiserver goes.
    """
    wanted = {host.name for host in limited(cluster, limit)}
    asked = [host for host in cluster.hosts if host.name in wanted or not host.is_only_worker]
    with reached(cluster, asked) as (connections, failures):
        missing = {name: failure for name, failure in failures.items() if name in wanted}
        require_all(missing, "mend the access to them; `plan` and `up` leave a host out with --limit '!HOST'")
        yield connections


def look_around(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    wanted: Collection[str],
    emit: Sink,
    more: Callable[[Host], Sequence[Fact[Any]]] = lambda _host: (),
) -> dict[str, FirstLook]:
    """The first look at all hosts that are connected; `more` are further facts that the caller wants of a host.

    Raises PreflightFailed when one of `wanted` is not fit, or etcd could not go where it is wanted.
    """
    hosts = {name: cluster.host(name) for name in connections}
    facts = {
        name: (*preflight_facts(cluster, host), *settled_facts(cluster, host), VERSIONS, ETCD, *MEMBERSHIP, *more(host))
        for name, host in hosts.items()
    }
    looks = first_look(cluster, connections, facts)
    require_fit(cluster, {name: look for name, look in looks.items() if name in wanted}, emit)
    require_way_for_etcd(Version.parse(release_of(cluster).etcd), {name: look.facts for name, look in looks.items()})
    return looks


def checked_survey(cluster: Cluster, connections: Mapping[str, Connection], goal: Goal, emit: Sink) -> Survey:
    """All that a run reads, and its plan. Raises PreflightFailed when it must not begin."""
    wanted = {host.name for host in limited(cluster, goal.limit)}
    looks = look_around(cluster, connections, wanted, emit, partial(_further_facts, cluster))
    seen = {name: look.facts for name, look in looks.items()}
    require_installed_version(cluster, seen)
    require_settled(cluster, seen)
    tell_former(cluster, seen, emit)
    installs = {name for phase in goal.playbook.phases for name in phase.components}
    if "kubelet" in installs and not wanted.issuperset(host.name for host in cluster.control_planes):
        require_moved(cluster, seen)
    joining, leaving = frozenset[str](), NOBODY_LEAVING
    if "etcd" in installs:
        require_same_cluster(cluster, seen)
        require_own_members(cluster, seen, emit)
        require_clearable_alarms(cluster, connections, seen)
        leaving = leaving_members(cluster, seen, wanted)
        joining = newcomers(cluster, seen, wanted)
    elif "kube-apiserver" in installs:
        require_no_move(cluster, seen)
    changing = {name: connection for name, connection in connections.items() if name in wanted}
    api = next(filter(None, (facts.get(NODES, None) for facts in seen.values())), None)
    faults = data_path_faults(cluster, seen, api.nodes if api else None)
    survey = make_survey(
        cluster, changing, looks, goal.playbook, goal.folder, emit, faults=faults, joining=joining, leaving=leaving
    )
    require_quorum_meanwhile(cluster, seen, survey.plan)
    warn_of_node_ports(cluster, connections, seen, emit)
    warn_of_ingresses(cluster, seen, emit)
    require_informed_controllers(cluster, seen, survey.plan)
    return survey


def _further_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """What `checked_survey` reads beyond the first look."""
    nodes = (NODES,) if host.is_control_plane else ()
    return (*nodes, *data_path_facts(cluster, host), *ingress_facts(cluster, host))


def _require_same(kept: SavedPlan, current: SavedPlan) -> None:
    if kept.cluster != current.cluster:
        raise InvalidInput(f"the plan is for the cluster {kept.cluster!r}, not for {current.cluster!r}")
    if kept.fingerprint == current.fingerprint:
        return
    gone = [f"- {line}" for line in kept.changes if line not in current.changes]
    new = [f"+ {line}" for line in current.changes if line not in kept.changes]
    raise PlanOutdated(
        f"the hosts or the inventory have changed since the plan was made ({kept.made}); nothing was done",
        # Only the end of a long output is shown, and what the user has approved matters most.
        output="\n".join(new + gone) or "the same changes, with other content",
        hint="make a new plan and read it",
    )
