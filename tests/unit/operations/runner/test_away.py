"""Runs skip the hosts in maintenance, according to a record that the hosts keep."""

from dataclasses import replace

import pytest

from kbootstrap.checks.catalogue import CheckContext, etcd_in_sync
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import MAINTENANCE, Maintenance, MaintenanceRecord
from kbootstrap.hosts.gather import GatheredFacts
from kbootstrap.records import maintenance
from kbootstrap.records.maintenance import require_in_service
from tests.support.rollouts import ctx

CLUSTER = ctx(3, 2)
RECORD = MaintenanceRecord(3, tuple(Maintenance(name, "me", "today") for name in ("cp1", "w2", "removed")))


def test_a_run_that_cannot_skip_them_is_refused() -> None:
    with pytest.raises(PreflightFailed, match="in maintenance"):
        require_in_service({"cp2": Facts({MAINTENANCE: RECORD})}, {"w1", "w2"})


def test_the_etcd_gate_queries_only_members_that_are_not_away() -> None:
    test = etcd_in_sync(CheckContext(replace(CLUSTER, away=frozenset({"cp1"})), CLUSTER.host("cp2"), ())).test
    health, status = test.facts
    for fact in (health, status):
        assert "ETCDCTL_ENDPOINTS=https://198.18.0.12:2379,https://198.18.0.13:2379 " in fact.command
    healthy, member = [{"endpoint": "any", "health": True}], {"Status": {}}
    assert test.problem(Facts({health: healthy, status: [member] * 2})) == ""
    assert "1 of 2 members" in test.problem(Facts({health: healthy, status: [member]}))


@pytest.mark.parametrize("content", [b"", b"[]", b"{", b'{"serial": "1"}', b'{"hosts": [1]}', b'{"hosts": "w1"}'])
def test_a_damaged_record_is_not_taken_for_an_empty_one(content: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    seen = {
        "cp1": Facts({MAINTENANCE: MAINTENANCE.value(content)}),
        "cp2": Facts({MAINTENANCE: MAINTENANCE.value(b"{}")}),
    }
    monkeypatch.setattr(maintenance, "gather_facts_over", lambda *_: GatheredFacts(seen, {}))
    with pytest.raises(PreflightFailed, match=r"damaged on cp1$"):
        maintenance.read_record(CLUSTER, {})
    seen["cp3"] = Facts({MAINTENANCE: RECORD})
    assert maintenance.read_record(CLUSTER, {}) == RECORD
