"""What `node drain` refuses and does for each role, and the order of `node resume`."""

from collections.abc import Collection

import pytest

from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import InvalidInput, PreflightFailed
from kbootstrap.events import ignore
from kbootstrap.model.policy.membership import Member, MemberState
from kbootstrap.operations.nodes import drain
from kbootstrap.operations.nodes.resume import resume_playbook
from kbootstrap.operations.runner.run import Run
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import Stage


def planned_steps(topology: str, name: str, lost: str = "") -> list[str]:
    """Return the steps of a drain in a healthy cluster, in which `lost` is in maintenance."""
    cluster = TOPOLOGIES[topology]
    stage = Stage(cluster)
    stage.expect(".*(readyz|is-active).*")
    states = {True: MemberState.UNREACHABLE, False: MemberState.HEALTHY}

    def members(_cluster: object, seen: Collection[str]) -> list[Member]:
        return [Member(host.name, states[host.name not in seen]) for host in cluster.etcd_members]

    operation, hosts = drain.Drain(name), {other: host for other, host in stage.hosts.items() if other != lost}
    operation.needs(cluster)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(drain, "members", members)
        patch.setattr(drain, "has_node", lambda _ctx: True)
        patch.setattr(drain, "read_members", lambda _cluster, connections: connections)
        patch.setattr(drain, "read_facts", lambda _host, facts: dict.fromkeys(facts, True))
        proposal = operation.propose(Run(cluster, hosts, operation.request, new_owner("node drain"), ignore))
    return [change.title for change in proposal.plan.tasks[0].changes]


@pytest.mark.parametrize(
    ("topology", "name", "words"),
    [
        ("vip", "w1", "evict record"),
        ("vip", "cp1", "evict scheduler virtual keepalived proxies apiserver leadership record"),
        ("lvs-dr", "cp1", "evict scheduler proxies apiserver LVS proxy leadership record"),
        ("load-balancers", "lb1", "virtual keepalived record"),
    ],
)
def test_the_steps_depend_on_the_role(topology: str, name: str, words: str) -> None:
    for word, title in zip(words.split(), planned_steps(topology, name), strict=True):
        assert word in title


@pytest.mark.parametrize(
    ("topology", "name", "lost", "problem"),
    [
        ("vip", "cp1", "cp2", "etcd needs 2 members for its quorum, and would have 1"),
        ("load-balancers", "lb1", "lb2", "no other host can take over the virtual IPs"),
        ("single", TOPOLOGIES["single"].hosts[0].name, "", "no other apiserver is ready"),
    ],
)
def test_a_host_that_the_cluster_needs_is_refused(topology: str, name: str, lost: str, problem: str) -> None:
    with pytest.raises(PreflightFailed) as caught:
        planned_steps(topology, name, lost)
    assert problem in [found.message for found in caught.value.problems]


@pytest.mark.parametrize("name", ["w9", "worker", "!w1", ""])
def test_only_a_host_name_is_accepted(name: str) -> None:
    with pytest.raises(InvalidInput, match="the inventory has no host"):
        planned_steps("vip", name)


def test_resume_neither_uncordons_nor_takes_a_vip_before_the_gates() -> None:
    playbook = resume_playbook()
    assert not any("cordons" in phase.components for phase in playbook.phases)
    [vips] = [phase for phase in playbook.phases if "keepalived" in phase.components]
    assert {"etcd-gates", "control-plane-gates", "node-gates"} <= {*playbook.prerequisites(vips)[1]}
