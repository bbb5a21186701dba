"""What blocks replacing or removing a host, and what does not."""

from collections.abc import Mapping
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from kbootstrap.components.etcd import alarms as alarm_rules
from kbootstrap.components.etcd import members as etcd_hosts
from kbootstrap.components.etcd.members import STATUS
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import InvalidInput, PreflightFailed, Problem, Unreachable
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.etcd import EtcdHash, KeySpaceHash
from kbootstrap.facts.installed.pki import ClusterRemnants
from kbootstrap.facts.kubernetes.volumes import LocalVolume, LocalVolumes
from kbootstrap.guards.blockers import AllowedLosses
from kbootstrap.guards.drain_checks import Drains
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.operations.nodes import assessment
from kbootstrap.operations.nodes.assessment import NodeAssessment, NodeRequest, assess_request
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.record import Unfinished
from kbootstrap.records.request import Kind, Request
from tests.support.etcd_members import World, listed, world
from tests.support.fakes import FakeConnection
from tests.support.rollouts import ctx

CLUSTER = ctx(3, 2)
KUBELET = ("/var/lib/kubelet/pki/kubelet.crt",)
REPLACING = (Unfinished(kind=Kind.NODE_REPLACE, hosts=("cp3",)),)


class Hosts:
    """A fake cluster whose `off` hosts are unreachable."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, etcd: World, *off: str, cluster: Cluster = CLUSTER) -> None:
        self.etcd, self.off, self.cluster = etcd, off, cluster
        self.remains: dict[str, tuple[str, ...]] = {host.name: KUBELET for host in cluster.hosts}
        self.unfinished: tuple[Unfinished, ...] = ()
        self.problems: list[Problem] = []
        for module in (assessment, etcd_hosts, alarm_rules):
            monkeypatch.setattr(module, "read_facts", self.read)
        self.alarm = ""
        self.hashes: dict[str, int] = {}
        self.nodes = [SimpleNamespace(name=host.name) for host in cluster.nodes]
        monkeypatch.setattr(assessment, "read_basic_status", lambda *_cluster: SimpleNamespace(api=self, backups=None))
        monkeypatch.setattr(assessment, "degraded", lambda _status, _settings: self.problems)
        monkeypatch.setattr(assessment, "drain_blockers", self.drain_blockers)
        self.drained: list[str] = []
        self.stuck: list[Problem] = []
        self.volumes: list[LocalVolume] | None = []

    def read(self, host: FakeConnection, facts: tuple[Fact[Any], ...]) -> Facts:
        name = host.name
        etcd: Mapping[str, Facts] = self.etcd.facts(self.cluster)
        known = etcd[name]
        if status := known[STATUS]:
            known = known.merged(Facts({STATUS: replace(status, alarms=(self.alarm,))}))
        values = {
            EtcdHash: KeySpaceHash(9, 4, self.hashes.get(name, 7)),
            ClusterRemnants: self.remains[name],
            # A freshly installed machine cannot query the API.
            LocalVolumes: None if self.volumes is None or not self.remains[name] else tuple(self.volumes),
        }
        return Facts({fact: values[type(fact)] if type(fact) in values else known.get(fact, True) for fact in facts})

    def drain_blockers(self, _cluster: Cluster, _hosts: object, wanted: Drains, _emit: object) -> list[Problem]:
        self.drained = wanted.names
        return self.stuck if wanted.names else []

    def assess(self, node_request: NodeRequest) -> NodeAssessment:
        on = {host.name: FakeConnection(host.name) for host in self.cluster.hosts if host.name not in self.off}
        run = Run(
            self.cluster,
            on,
            Request(node_request.kind),
            new_owner(node_request.command),
            ignore,
            taken_over=self.unfinished,
            unreachable={name: Unreachable("no route to host", host=name) for name in self.off},
        )
        return assess_request(run, node_request)


REPLACE, REMOVE = NodeRequest(("cp3",)), NodeRequest(("cp3",), removes=True)


def messages_of(case: NodeAssessment) -> str:
    return "\n".join(f"{problem.text} -> {problem.hint}" for problem in case.problems)


def test_a_reinstalled_host_can_be_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world("cp3"))
    hosts.remains["cp3"] = ()
    case = hosts.assess(REPLACE).require()
    assert (case.alive, case.stale) == ((), ("cp3",))
    assert [member.host for member in case.leaving] == ["cp3"]


def test_a_new_disk_for_etcd_leaves_the_node_as_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    assert Hosts(monkeypatch, world("cp3")).assess(REPLACE).require().stale == ()


def test_a_member_without_data_is_drained_before_its_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world("cp3"))
    assert hosts.assess(REMOVE).alive == ("cp3",)
    assert hosts.drained == ["cp3"]


def test_a_live_member_is_not_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world())
    assert "it is still part of the cluster and has its data" in messages_of(hosts.assess(REPLACE))
    assert hosts.assess(NodeRequest(("cp3",), force=True)).require().alive == ("cp3",)


def test_an_interrupted_replacement_is_resumed(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.unfinished = REPLACING
    assert hosts.assess(REPLACE).alive == hosts.assess(NodeRequest(("cp3",), force=True)).alive == ()
    assert hosts.assess(REMOVE).alive == ("cp3",)


@pytest.mark.parametrize(
    ("node_request", "expected"),
    [
        (NodeRequest(("w1",), removes=True), ["shop/data-db-0: its volume is only on w1"]),
        (NodeRequest(("w1",), force=True), []),  # a replacement leaves the volumes in place
        (NodeRequest(("w2",), removes=True), []),
        (
            NodeRequest(("w1", "w2"), removes=True),
            ["shop/data-db-0: its volume is only on w1", "shop/mirrored: its volume is only on w1, w2"],
        ),
        (NodeRequest(("w1",), removes=True, gone=True), []),
    ],
)
def test_volumes_that_only_the_host_has(
    node_request: NodeRequest, expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.volumes = [
        LocalVolume("shop", "data-db-0", frozenset({"w1"})),
        LocalVolume("shop", "mirrored", frozenset({"w1", "w2"})),
    ]
    assert [problem.message for problem in hosts.assess(node_request).problems] == expected


@pytest.mark.parametrize(("gone", "lost"), [(True, ["data-db-0"]), (False, [])])
def test_the_claims_of_a_host_that_is_gone_are_named(
    gone: bool, lost: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.volumes = [LocalVolume("shop", "data-db-0", frozenset({"w1"}))]
    assert [one.volume.claim for one in hosts.assess(NodeRequest(("w1",), removes=True, gone=gone)).lost_claims] == lost


def test_a_fresh_machine_is_not_queried_for_volumes(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world("cp1"))
    hosts.remains["cp1"] = ()
    hosts.volumes = [LocalVolume("shop", "data-db-0", frozenset({"w1"}))]
    assert "shop/data-db-0: its volume is only on w1" in messages_of(
        hosts.assess(NodeRequest(("cp1", "w1"), removes=True))
    )


def test_volumes_that_cannot_be_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.volumes = None
    assert "cannot list the affected volumes" in messages_of(hosts.assess(NodeRequest(("w1",), removes=True)))
    hosts.assess(NodeRequest(("w1",), removes=True, gone=True)).require()


def test_data_of_a_removed_member_is_not_a_resumed_replacement(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.unfinished = REPLACING
    del hosts.etcd.members[2]
    assert hosts.assess(REPLACE).alive == ("cp3",)


def test_all_problems_are_reported_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world(), "cp3", "w1")
    hosts.problems = [
        Problem.of("cp2", "unhealthy", "its etcd database is large", "defrag"),
        Problem.of("cp3", "unhealthy", "the node is not Ready", "look"),
        Problem.of("w1", "unhealthy", "cannot be read", "look"),
    ]
    assert [problem.text for problem in hosts.assess(REPLACE).problems] == ["cp3: no route to host"]
    case = hosts.assess(NodeRequest(("cp1",)))  # only the loss of a live host needs the others to be healthy
    assert [problem.where for problem in case.problems] == ["cp1", "cp2", "cp3"]
    with pytest.raises(PreflightFailed, match="is not safe now") as caught:
        case.require()
    assert len(caught.value.problems) == 3


def test_a_dead_host_can_be_removed_with_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world(), "cp3")
    assert "node remove cp2 cp3 --gone" in messages_of(hosts.assess(NodeRequest(("cp2", "cp3"), removes=True)))
    assert hosts.assess(NodeRequest(("cp3",), removes=True, gone=True)).require().alive == ()


def test_etcd_keeps_its_quorum(monkeypatch: pytest.MonkeyPatch) -> None:
    etcd = world()
    etcd.healthy.remove("cp2")
    assert "without cp3, 1 of 2 etcd members would be healthy" in messages_of(Hosts(monkeypatch, etcd).assess(REMOVE))


def test_a_dead_host_is_removed_before_a_live_one_in_any_argument_order(monkeypatch: pytest.MonkeyPatch) -> None:
    etcd = world()
    etcd.healthy.remove("cp3")
    for names in (("cp2", "cp3"), ("cp3", "cp2")):
        case = Hosts(monkeypatch, etcd, "cp3").assess(NodeRequest(names, removes=True, gone=True)).require()
        assert case.sequence == ("cp3", "cp2")


def test_the_quorum_is_checked_for_every_removed_member(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without cp4, two of three are healthy. Without cp3 too, only cp2 and a dead cp1 would be left."""
    etcd = world(count=4)
    etcd.healthy.remove("cp1")
    case = Hosts(monkeypatch, etcd, cluster=ctx(4, 0)).assess(NodeRequest(("cp4", "cp3"), removes=True))
    assert "1 of 2 etcd members would be healthy" in messages_of(case)


def test_a_member_and_a_node_that_have_left_the_inventory(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.etcd.members.append(listed(4))
    hosts.nodes += [SimpleNamespace(name="cp4"), SimpleNamespace(name="w9")]
    hosts.problems = [Problem.of("w9", "unhealthy", "the node is not Ready", "look")]
    gone = NodeRequest(("cp4", "w9"), removes=True, gone=True)
    case = hosts.assess(gone).require()
    assert (case.sequence, case.nodes_to_delete(CLUSTER)) == (("w9", "cp4"), ("cp4", "w9"))
    assert gone.remaining_cluster(CLUSTER) == CLUSTER
    with pytest.raises(InvalidInput, match="no host, node or etcd member is named w8"):
        hosts.assess(NodeRequest(("w8",), removes=True, gone=True))
    with pytest.raises(InvalidInput, match="no host is named cp4"):
        hosts.assess(NodeRequest(("cp4",), removes=True))


def test_a_host_with_another_address_goes_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise `up` would refuse to continue after the other host has left."""
    hosts = Hosts(monkeypatch, world())
    hosts.etcd.members[1] = listed(2, peer_urls=("https://198.18.0.99:2380",))
    assert "kbootstrap node replace cp2 --force" in messages_of(hosts.assess(REMOVE))
    assert hosts.assess(NodeRequest(("cp2",), force=True)).require().alive == ("cp2",)


def test_the_last_control_plane_stays() -> None:
    with pytest.raises(InvalidInput, match="no control-plane host or no etcd host is left"):
        NodeRequest(("cp1", "cp2", "cp3"), removes=True).remaining_cluster(CLUSTER)


def test_the_command_to_resume_is_the_same() -> None:
    assert NodeRequest(("w1", "w2"), removes=True, gone=True).command == "node remove w1 w2 --gone"
    assert NodeRequest(("cp3",), force=True).command == "node replace cp3 --force"


@pytest.mark.parametrize(
    ("node_request", "drained"),
    [
        (REMOVE, ["cp3"]),
        (NodeRequest(("cp3",), force=True), ["cp3"]),
        (REPLACE, []),  # it is refused, as it is alive
        (NodeRequest(("cp3",), removes=True, gone=True), []),
    ],
)
def test_pods_of_a_live_host_must_be_evictable(
    node_request: NodeRequest, drained: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.stuck = [Problem("default/web-1 on cp3 has data in an emptyDir")]
    assert ("has data" in messages_of(hosts.assess(node_request))) == bool(drained)
    assert hosts.drained == drained


def test_allowed_losses_carry_over_to_the_resumed_run() -> None:
    node_request = NodeRequest(("w1",), removes=True, allowed=AllowedLosses(force=True, delete_emptydir_data=True))
    assert node_request.command == "node remove w1 --force --delete-emptydir-data"


def test_the_hint_for_a_crash_looping_member_does_not_suggest_up(monkeypatch: pytest.MonkeyPatch) -> None:
    etcd = world()
    etcd.healthy.remove("cp3")
    hosts = Hosts(monkeypatch, etcd)
    [problem] = hosts.assess(REPLACE).problems
    assert "`kbootstrap node replace cp3 --force`" in str(problem.hint)
    assert "kbootstrap up" not in str(problem.hint)
    assert hosts.assess(NodeRequest(("cp3",), force=True)).require().corrupt is None


def test_under_a_corrupt_alarm_only_the_diverged_member_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.alarm, hosts.hashes = "memberID:3 alarm:CORRUPT ", {"cp3": 8}
    hosts.problems = [Problem.of("cp1", "unhealthy", "activating: kube-scheduler", "up")]
    hosts.stuck = [Problem("a pod can only be deleted once etcd accepts writes")]
    assert hosts.assess(NodeRequest(("cp3",), force=True)).require().corrupt == ("cp3",)
    assert "`kbootstrap node replace cp3 --force`" in messages_of(hosts.assess(NodeRequest(("cp1",), force=True)))
    hosts.hashes["cp2"] = 9
    assert "kbootstrap restore" in messages_of(hosts.assess(NodeRequest(("cp3",), force=True)))


def test_a_rerun_disarms_the_alarm_of_a_removed_member(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, world())
    hosts.alarm = "memberID:3 alarm:CORRUPT "
    del hosts.etcd.members[2]
    hosts.etcd.healthy.remove("cp3")
    assert hosts.assess(NodeRequest(("cp3",), force=True)).require().corrupt == ()


def test_the_only_member_is_restored_and_not_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    case = Hosts(monkeypatch, world(count=1), cluster=ctx(1, 1)).assess(NodeRequest(("cp1",), force=True))
    assert "kbootstrap restore" in messages_of(case)


def test_removing_all_etcd_hosts_moves_etcd_to_the_control_plane(monkeypatch: pytest.MonkeyPatch) -> None:
    roles = [Role.ETCD] * 3 + [Role.CONTROL_PLANE]
    four = ctx(4, 0)
    external = replace(
        four, hosts=tuple(replace(host, roles=frozenset({role})) for host, role in zip(four.hosts, roles, strict=True))
    )
    node_request = NodeRequest(("cp1", "cp2", "cp3"), removes=True)
    assert [host.name for host in node_request.remaining_cluster(external).etcd_members] == ["cp4"]
    hosts = Hosts(monkeypatch, world(), cluster=external)
    hosts.problems = [
        Problem.of("etcd", "unhealthy", "0 of 1 members answer", "restore"),
        Problem.of("cp4", "unhealthy", "inactive: etcd", "up"),
    ]
    hosts.assess(node_request).require()
    with pytest.raises(InvalidInput, match="no etcd host is left"):
        replace(node_request, gone=True).remaining_cluster(external)
