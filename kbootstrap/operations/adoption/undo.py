"""`adopt --undo`: hand hosts back to kubeadm."""

from dataclasses import dataclass, replace
from functools import partial

from kbootstrap.components.control_plane import etcd
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.health.status.status import read_basic_status
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.setup import IN_ADOPTION
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import quorum
from kbootstrap.operations.adoption import steps
from kbootstrap.operations.adoption.health import require_reachable, wait_until_healthy
from kbootstrap.operations.adoption.survey import IS_DONE
from kbootstrap.operations.runner.proposal import Needs, Proposal, Stage
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import script_stage
from kbootstrap.records.inventory_history import recover_command
from kbootstrap.records.request import Kind, Request
from kbootstrap.steps.step import Change, fingerprint
from kbootstrap.transport.parallel import on_all

_PLAYBOOK = Playbook(name="adopt", phases=(Phase(phase="undo"),))


@dataclass(frozen=True, slots=True)
class UndoAdoption:
    """Hands the hosts in the limit back to kubeadm, one at a time."""

    limit: tuple[str, ...] = ()
    request = Request(Kind.ADOPT_UNDO)

    def needs(self, cluster: Cluster) -> Needs:
        if not layout_of(cluster).tool:
            hint = Advice("an adoption cannot be undone after its last step has begun; {} completes that", "adopt")
            raise PreflightFailed(f"kbootstrap manages {cluster.name}", hint=hint, code="operation-one-way")
        return Needs(optional=[host.name for host in cluster.hosts])

    def propose(self, run: Run) -> Proposal[None]:
        wanted = [host.name for host in apply_limit(run.cluster, self.limit)]
        require_reachable(run, wanted)
        require_before_last_step(run)
        host_facts = on_all(run.connections, lambda _name, host: read_facts(host, (IN_ADOPTION, IS_DONE)))
        if any(facts[IN_ADOPTION] and not facts[IS_DONE] for name, facts in host_facts.items() if name not in wanted):
            same = tuple(other for other in run.taken_over if other.arguments == run.request.arguments)
            run = replace(run, taken_over=same)
        begun = [name for name in reversed(wanted) if host_facts[name][IN_ADOPTION]]
        begun.sort(key=lambda name: (host_facts[name][IS_DONE], not run.cluster.host(name).is_control_plane))
        if begun:
            _require_quorum_without(run, begun[0])
        plans = {name: _plan(run.cluster.host(name)) for name in begun}
        return Proposal(run, [Stage(plan, partial(_undo_host, name)) for name, plan in plans.items()])


def _plan(host: Host) -> Plan:
    change = Change(
        "restore kubeadm's files and daemons", steps.undo_script(host), fingerprint("undo"), effects=etcd.STOPS
    )
    return Plan(_PLAYBOOK, (Task("undo", host.name, (change,)),))


def require_before_last_step(run: Run) -> None:
    """Raise PreflightFailed if the adoption is past its point of no return, although the inventory has `managed_by`."""
    host_facts = on_all(run.connections, lambda _name, host: read_facts(host, (steps.IS_FINAL,)))
    if any(facts[steps.IS_FINAL] for facts in host_facts.values()):
        host = max(run.cluster.control_planes, key=lambda host: host.name in host_facts)
        raise PreflightFailed(
            "this inventory is from before the adoption, which cannot be undone: its last step has begun",
            hint=Advice("use the one that `adopt` wrote; {} gets it back", recover_command(host)),
            code="adoption-final",
        )


def _require_quorum_without(run: Run, host: str) -> None:
    members = read_basic_status(run.cluster, run.connections).etcd.members
    others = sum(bool(member and member.leader) for name, member in members.items() if name != host)
    if members.get(host) and others < min(quorum(len(members)), len(members) - 1):
        hint = Advice("first bring the other members back: see {}", "status")
        raise PreflightFailed(f"etcd would lose its quorum without {host}", hint=hint)


def _undo_host(host: str, run: Run, plan: Plan) -> None:
    _require_quorum_without(run, host)
    script_stage(plan).apply(run, plan)
    wait_until_healthy(run.cluster, run.connections, host, run.emit, only_host=True)
