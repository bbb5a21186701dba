"""`status` reports hosts in maintenance and nodes that an upgrade has skipped."""

from kbootstrap.errors import Problem
from kbootstrap.facts.installed.maintenance import MAINTENANCE, Maintenance, MaintenanceRecord
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.health.rules.diagnosis import degraded, etcd_problems
from kbootstrap.records.record import Unfinished
from kbootstrap.records.request import Kind
from tests.support.status.basic import CLUSTER, amended, everywhere, node, problems, status, view

DRAINED = MaintenanceRecord(1, (Maintenance("cp3", "me@here", "today"),))


def test_a_host_in_maintenance_is_reported_once_with_the_way_back() -> None:
    found = status({"cp1": {MAINTENANCE: DRAINED}}, unreachable=("cp3",))
    expected = Problem.of(
        "cp3",
        "host-drained",
        "is in maintenance since today, drained by me@here",
        "once it is reachable, `kbootstrap node resume cp3` returns it to service;"
        " if it is lost permanently: `kbootstrap node replace cp3`",
    )
    assert problems(found) == degraded(found, CLUSTER.settings) == etcd_problems(found, CLUSTER.settings) == [expected]


def test_the_problems_of_other_hosts_are_still_reported() -> None:
    assert {one.where for one in problems(status({"cp1": {MAINTENANCE: DRAINED}}, unreachable=("w1",)))} == {
        "w1",
        "cp3",
    }


def test_an_outdated_or_damaged_copy_of_the_record_is_ignored() -> None:
    copies = {"cp1": DRAINED, "cp2": MaintenanceRecord(2), "cp3": None}
    assert problems(status({name: {MAINTENANCE: copy} for name, copy in copies.items()})) == []


def test_a_lagging_node_is_named_with_the_command() -> None:
    found = status(everywhere(ApiState, view(node("w1", version="1.35.8"))))
    advice = "`kbootstrap upgrade --to 1.36.4` lets it catch up"
    assert problems(found) == [Problem.of("w1", "node-outdated", "runs Kubernetes 1.35.8, other nodes 1.36.4", advice)]
    rollback = Unfinished(kind=Kind.UPGRADE, arguments=("upgrade", "--rollback"))
    assert [problem.where for problem in problems(amended(found, runs={"unfinished": (rollback,)}))] == ["runs"]
