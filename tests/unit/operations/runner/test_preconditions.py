"""Each row of the table of preconditions: what it refuses, and the repairs that it must not block."""

from dataclasses import replace

import pytest

from kbootstrap.components.etcd.members import STATUS
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.errors import PreflightFailed
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts
from kbootstrap.operations.runner import preconditions
from kbootstrap.operations.runner.preconditions import Prospect, require_preconditions
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.request import Kind, Request
from kbootstrap.steps.effects import RemovesMember, Restarts, Stops
from kbootstrap.steps.step import Change
from tests.support.etcd_members import GOOD, world
from tests.support.rollouts import ctx

THREE = ctx(3, 1)
AWAY = replace(THREE, away=frozenset({"cp3"}))
RESTART, STOP, REMOVAL = Restarts("etcd.service"), Stops("etcd.service"), RemovesMember("cp1", healthy=True)

RESTORES = (Kind.RESTORE, Kind.RESTORE_UNDO, Kind.RECOVER, Kind.RESET, Kind.RESET_HOSTS)
REPAIRS = (*RESTORES, Kind.NODE_REPLACE, Kind.NODE_REMOVE, Kind.NODE_FENCE)
GATED = (
    Kind.UP,
    Kind.PLAYBOOK,
    Kind.UPGRADE,
    Kind.PATCH,
    Kind.REBOOT,
    Kind.ROTATE,
    Kind.RENEW,
    Kind.NODE_RESUME,
    Kind.NODE_REMOVE,
    Kind.NODE_REPLACE,
)


def with_status(**changed):
    facts = world().facts(THREE)
    return facts | {"cp3": facts["cp3"].merged(Facts({STATUS: replace(GOOD, member=3, **changed)}))}


FINDINGS = {
    "more than one etcd cluster": (THREE, with_status(cluster=9), STOP, REPAIRS),
    "the inventory has only 1": (ctx(1, 1), world().facts(ctx(1, 1)), REMOVAL, REPAIRS),
    "CORRUPT": (THREE, with_status(alarms=("memberID:3 alarm:CORRUPT ",)), STOP, REPAIRS),
    "etcd.quota_bytes is": (THREE, with_status(db_bytes=2**40), RESTART, RESTORES),
    "outside the inventory: cp4 cp5": (THREE, world(count=5).facts(THREE), STOP, RESTORES),
    "without cp3 its quorum needs every other": (AWAY, world().facts(AWAY), STOP, RESTORES),
    "would stop on cp1, but without cp3": (THREE, with_status(leader=0), STOP, (*RESTORES, *GATED)),
    "quorum would depend on cp3": (AWAY, world().facts(AWAY), REMOVAL, ()),
}
"""For each refusal: a cluster, its facts, an effect that selects the check, and the operations that are exempt."""


@pytest.fixture(autouse=True)
def _equal_hashes_and_startable_hosts(monkeypatch):
    monkeypatch.setattr(preconditions.alarms, "on_all", lambda hosts, _read: dict.fromkeys(hosts))
    monkeypatch.setattr(preconditions, "require_startable", lambda *_: None)


def check(cluster, facts, kind=Kind.UPGRADE, host="cp1", **change):
    run = Run(cluster, dict.fromkeys(facts), Request(kind), new_owner(kind), ignore)
    plan = Plan(builtin_playbook("up"), (Task("etcd", host, (Change("any", "", "", **change),)),))
    require_preconditions(Prospect(run, plan, facts=facts))


@pytest.mark.parametrize("kind", Kind)
@pytest.mark.parametrize("finding", FINDINGS)
def test_a_finding_blocks_every_operation_but_its_repairs(finding, kind):
    cluster, facts, effect, exempt = FINDINGS[finding]
    try:
        check(cluster, facts, kind, effects=frozenset({effect}))
        refusal = ""
    except PreflightFailed as error:
        refusal = " ".join((error.message, *(problem.message for problem in error.problems)))
    assert (refusal == "") if kind in exempt else (finding in refusal)


@pytest.mark.parametrize("finding", FINDINGS)
def test_it_blocks_no_plan_that_leaves_etcd_alone(finding):
    cluster, facts, *_ = FINDINGS[finding]
    check(cluster, facts, effects=frozenset({Restarts("kubelet.service")}))
    check(cluster, facts, host="w1", reboots=True)


def test_a_reboot_stops_a_member_and_keeps_its_quota():
    with pytest.raises(PreflightFailed, match="restart on cp1, but without cp3"):
        check(AWAY, world().facts(AWAY), reboots=True)
    check(THREE, with_status(db_bytes=2**40), reboots=True)
