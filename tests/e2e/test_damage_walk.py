"""A seeded walk over manual damage and inventory edits. After each step, `status` is accurate, its advice restores a
healthy cluster, and the data is intact.

`make test-changes PART=damage_walk SEED=7,8 STEPS=30` takes two other walks on one cluster, of 30 steps each.
"""

import random
import time

import pytest
import yaml

from tests.support.e2e import damage
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.walks import REFUSED, SEED, STEPS, change, leave_out, reorder

SEEDS = SEED.split(",")
SPREAD_SECONDS = 8
"""Time for damage to take effect."""

ROLES = (["worker"], ["etcd"], ["control-plane"], ["control-plane", "worker"], ["worker", "etcd"])


def change_roles(inventory: dict, choose: random.Random) -> str:
    host = choose.choice(sorted(inventory["hosts"]))
    others = [roles for roles in ROLES if roles != inventory["hosts"][host]["roles"]]
    return change(inventory, f"hosts.{host}.roles", choose.choice(others))


def edit_and_revert(testbed: Testbed, choose: random.Random) -> str:
    """Apply an edit, which may be refused, and revert it."""
    before = testbed.inventory.read_text()
    wanted = yaml.safe_load(before)
    what = choose.choice((change_roles, change_roles, change_roles, leave_out, reorder))(wanted, choose)
    testbed.inventory.write_text(yaml.safe_dump(wanted, sort_keys=False))
    outcome = testbed.run("up")
    applied = (0, damage.UNHEALTHY) if "without" in what else (0,)  # a node that is left out is a problem
    assert outcome.code in (*applied, *REFUSED), f"{what}\n{outcome.text}"
    if outcome.code == 0:
        assert damage.problems(testbed) == [], what
    testbed.inventory.write_text(before)
    if outcome.code in applied:
        testbed.run("up").expect()
    return f"{what}: exit {outcome.code}"


KINDS = {
    damage.damage_file: 6,
    damage.damage_unit: 3,
    damage.damage_network: 4,
    damage.damage_object: 3,
    damage.damage_member: 2,
    edit_and_revert: 2,
}
"""The kinds of step, with their weights."""


@pytest.fixture(scope="module")
def testbed(repairs_journey: Testbed) -> Testbed:
    return repairs_journey


@pytest.mark.parametrize("number", range(1, STEPS + 1))
@pytest.mark.parametrize("seed", SEEDS)
def test_status_is_accurate_and_its_advice_works(testbed: Testbed, seed: str, number: int) -> None:
    choose = random.Random(f"{seed}/{number}")
    [kind] = choose.choices(list(KINDS), list(KINDS.values()))
    step = kind(testbed, choose)
    testbed.note(str(step))
    if isinstance(step, damage.Damage):
        step.do(testbed)
        time.sleep(SPREAD_SECONDS)
    followed = damage.follow_advice(testbed)
    testbed.note(f"advice followed: {followed or 'none, it is healthy'}")
    damage.require_data(testbed)
    testbed.run("verify").expect()
    if testbed.plan():  # drift that breaks nothing
        testbed.run("up").expect()
