"""The leader goes last, and hosts are only queried where the order matters."""

import json
import secrets
from pathlib import Path

import pytest

from kbootstrap.components.binaries import LOCAL_BIN
from kbootstrap.components.endpoint.keepalived import CONFIG
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.facts.installed.etcd import EtcdStatus
from kbootstrap.hosts.leaders import (
    _HOLDS_VIP,
    _LEADS_CONTROLLERS,
    LEADERS,
    leaders_last,
    leads_controllers,
    leads_etcd,
)
from kbootstrap.steps.step import Change
from tests.support.fakes import FakeConnection
from tests.support.guards.stage import BOUNDARY, expect_facts
from tests.support.local_host import shell

ETCD = Phase(phase="etcd", rolling=True, last="etcd-leader")
RESTART = Change("restart etcd.service", "true", "fingerprint", disrupts=True)
DELIVER = Change("deliver etcd", "true", "fingerprint")


@pytest.fixture(autouse=True)
def boundary(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secrets, "token_hex", lambda _bytes: BOUNDARY)


def member(name: str, number: int, leader: int) -> FakeConnection:
    """Build a host whose member is `number` and reports this leader; 0 means no response."""
    host = FakeConnection(name)
    status = [{"Status": {"header": {"member_id": number}, "leader": leader}}]
    expect_facts(host, {EtcdStatus(LOCAL_BIN / "etcdctl"): json.dumps(status).encode() if number else b""})
    return host


def members(leader: int) -> dict[str, FakeConnection]:
    return {name: member(name, number, leader) for number, name in enumerate("abc", start=1)}


def order(plan: Plan) -> str:
    return "".join(task.host for task in plan.tasks)


def plan(*tasks: Task, phase: Phase = ETCD) -> Plan:
    return Plan(Playbook(name="some", phases=(phase,)), tasks)


RESTARTS = tuple(Task("etcd", host, (RESTART,), serving=True) for host in "abc")


@pytest.mark.parametrize(("leader", "expected"), [(1, "bca"), (2, "acb"), (3, "abc"), (0, "abc"), (9, "abc")])
def test_the_leader_of_etcd_goes_last(leader: int, expected: str) -> None:
    assert order(leaders_last(plan(*RESTARTS), dict(members(leader)))) == expected


def test_an_unreachable_member_is_not_the_leader() -> None:
    assert not leads_etcd(member("a", 0, 0))
    assert leads_etcd(member("a", 1, 1))
    assert not leads_etcd(member("a", 1, 0))  # knows of no leader


@pytest.mark.parametrize(
    ("tasks", "phase"),
    [
        (RESTARTS, Phase(phase="etcd", rolling=True)),
        (RESTARTS[:1], ETCD),
        ([Task("etcd", host, (DELIVER,), serving=True) for host in "abc"], ETCD),
        ([Task("etcd", host, (RESTART,), serving=False) for host in "abc"], ETCD),
        ([Task("etcd", host, (), serving=True) for host in "abc"], ETCD),
    ],
)
def test_no_host_is_queried_where_order_does_not_matter(tasks: list[Task], phase: Phase) -> None:
    hosts = members(1)
    assert order(leaders_last(plan(*tasks, phase=phase), dict(hosts))) == order(plan(*tasks))
    assert not any(host.ran for host in hosts.values())


def test_only_restarted_hosts_are_queried() -> None:
    hosts = members(2)
    tasks = (*RESTARTS[:2], Task("etcd", "c", (), serving=True))
    assert order(leaders_last(plan(*tasks), dict(hosts))) == "acb"
    assert not hosts["c"].ran


@pytest.mark.parametrize(("code", "leads"), [(0, True), (1, False)])
def test_detecting_the_controller_manager_leader(code: int, leads: bool) -> None:
    host = FakeConnection("cp1")
    host.expect(_LEADS_CONTROLLERS, exit_code=code)
    assert leads_controllers(host) is leads


@pytest.mark.parametrize(("holder", "leads"), [("$(hostname)_1b2c", True), ("other_1b2c", False), ("", False)])
def test_a_lease_holder_is_matched_by_hostname(holder: str, leads: bool) -> None:
    script = f"fake_kubectl() {{ echo {holder}; }}\n{_LEADS_CONTROLLERS}".replace(
        "/usr/local/bin/kubectl", "fake_kubectl"
    )
    assert shell(script).ok is leads


@pytest.mark.parametrize(
    ("config", "holds"),
    [("  198.18.0.9/32\n  198.18.0.100/32\n", True), ("  198.18.0.10/32\n", False), ("", False), (None, False)],
)
def test_detecting_the_vip_holder(config: str | None, holds: bool, tmp_path: Path) -> None:
    file = tmp_path / "keepalived.conf"
    if config is not None:
        file.write_text(f"vrrp_instance kube_endpoint {{\n{config}}}\n")
    shown = "2: eth0    inet 198.18.0.11/24 scope global eth0\n2: eth0    inet 198.18.0.100/32 scope global eth0"
    script = f"ip() {{ echo '{shown}'; }}\n{_HOLDS_VIP}".replace(str(CONFIG), str(file))
    assert shell(script).ok is holds


def test_the_names_of_the_leader_checks() -> None:
    assert set(LEADERS) == {"etcd-leader", "controllers-leader", "vip-holder"}
