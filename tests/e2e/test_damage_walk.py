"""A seeded walk over damage by hand and edits of the inventory. After each step, `status` tells the truth, its advice
leads back to a healthy cluster, and the data are still there.

`make test-damage SEED=7 STEPS=30` takes another walk, and a longer one.
"""

import os
import random
import time
from ipaddress import IPv4Network

import yaml

from kbootstrap.lab.spec import standard
from tests.e2e import damage
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory
from tests.e2e.test_walk import REFUSED, change, leave_out, reorder

SEED, STEPS = (int(os.environ.get(name) or default) for name, default in (("SEED", "1"), ("STEPS", "15")))
SUBNET = IPv4Network("198.18.62.0/24")
SPREAD_SECONDS = 8
"""For damage to take effect."""

ROLES = (["worker"], ["etcd"], ["control-plane"], ["control-plane", "worker"], ["worker", "etcd"])


def change_roles(inventory: dict, choose: random.Random) -> str:
    host = choose.choice(sorted(inventory["hosts"]))
    others = [roles for roles in ROLES if roles != inventory["hosts"][host]["roles"]]
    return change(inventory, f"hosts.{host}.roles", choose.choice(others))


def edit_and_revert(bed: Bed, choose: random.Random) -> str:
    """An edit is applied or refused; so is its reversal, after which `status` has the word."""
    before = bed.inventory.read_text()
    wanted = yaml.safe_load(before)
    what = choose.choice((change_roles, change_roles, change_roles, leave_out, reorder))(wanted, choose)
    bed.inventory.write_text(yaml.safe_dump(wanted, sort_keys=False))
    outcome = bed.run("up")
    assert outcome.code in (0, *REFUSED), f"{what}\n{outcome.text}"
    if outcome.code == 0:
        assert damage.problems(bed) == [], what
    bed.inventory.write_text(before)
    if outcome.code == 0:
        bed.run("up").expect()
    return f"{what}: exit {outcome.code}"


KINDS = {
    damage.damage_file: 6,
    damage.damage_unit: 3,
    damage.damage_network: 4,
    damage.damage_object: 3,
    damage.damage_member: 2,
    edit_and_revert: 2,
}
"""With the weight of each."""


def test_status_is_true_and_its_advice_works(beds: BedFactory) -> None:
    bed = beds(standard(name=f"{PREFIX}damage", subnet=SUBNET, workers=1))
    bed.run("up").expect()
    damage.write_data(bed)
    for number in range(1, STEPS + 1):
        choose = random.Random(f"{SEED}/{number}")
        [kind] = choose.choices(list(KINDS), list(KINDS.values()))
        step = kind(bed, choose)
        bed.note(f"seed {SEED}, step {number}: {step}")
        if isinstance(step, damage.Damage):
            step.do(bed)
            time.sleep(SPREAD_SECONDS)
        followed = damage.follow_advice(bed)
        bed.note(f"  advice followed: {followed or 'none, it is healthy'}")
        damage.require_working(bed)
        if bed.plan():  # drift that breaks nothing
            bed.run("up").expect()
