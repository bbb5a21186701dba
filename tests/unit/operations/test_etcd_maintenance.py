"""The plans of `etcd defrag` and `etcd compact`, and what is stopped in each topology."""

from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import backup, defrag
from kbootstrap.facts.installed.etcd import MemberStatus
from kbootstrap.model.cluster import Cluster, Host, Role
from kbootstrap.operations.etcd_maintenance import Maintenance, make_plan, recorded
from tests.support.local_host import problem_here
from tests.support.rollouts import ctx


def order(wanted: Maintenance, *alarms: str) -> list[str]:
    statuses = {f"cp{n}": MemberStatus(n, 1, "3.6.0", 9, 1, 9, 9, 2**30, 2**20, False, alarms) for n in (1, 2, 3)}
    return [f"{task.phase} {task.host}" for task in make_plan(ctx(3, 0), statuses, wanted, 9).tasks]


def dedicated(members: int) -> Cluster:
    cluster = ctx(3, 0)
    hosts = [Host(f"e{n}", IPv4Address(f"198.18.0.{n + 1}"), frozenset({Role.ETCD})) for n in range(members)]
    hosts += [replace(host, roles=frozenset({Role.CONTROL_PLANE})) for host in cluster.hosts]
    return replace(cluster, hosts=tuple(hosts))


def test_the_leader_is_defragmented_last() -> None:
    assert order(Maintenance(defrag=True)) == ["defrag cp2", "defrag cp3", "defrag cp1"]


def test_nospace_is_disarmed_only_after_a_defragmentation_and_a_check_of_all_sizes() -> None:
    both = order(Maintenance(compact=True, defrag=True), "alarm:NOSPACE")
    assert [task.split()[0] for task in both] == [*["compact"] * 3, *["defrag"] * 3, *["quota"] * 3, "disarm"]
    assert order(Maintenance(compact=True), "alarm:NOSPACE") == both[:3]


@pytest.mark.parametrize(
    ("cluster", "units"),
    [(ctx(1, 0), ()), (ctx(3, 0), (kube_apiserver.UNIT,)), (dedicated(1), ()), (dedicated(3), (etcd.UNIT,))],
)
def test_a_unit_is_stopped_only_if_other_hosts_take_over(cluster: Cluster, units: tuple[str, ...]) -> None:
    assert defrag.units_to_stop(cluster, cluster.etcd_members[0]) == units


@pytest.mark.parametrize(("position", "passes"), [("ab 9 - 1 1\n", True), ("ab 8 - 1 1\n", False), ("", False)])
def test_compaction_waits_for_the_recorder(tmp_path: Path, position: str, passes: bool, monkeypatch) -> None:
    (tmp_path / "position").write_text(position)
    monkeypatch.setattr(backup, "RECORDER_STATE", tmp_path)
    assert (problem_here(recorded(9)) == "") is passes
