"""Advice about members that needs a young cluster of its own, followed literally."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.e2e import damage
from tests.e2e.bed import CHANGES, Bed
from tests.e2e.conftest import PREFIX, BedFactory
from tests.e2e.repairs import require_repaired, require_reported

SUBNET = IPv4Network("198.18.68.0/24")
NO_SNAPSHOTS = {"etcd": {"extra_args": {"snapshot-count": "100000"}}}
"""A member without a snapshot replays its whole log at each start: see `SNAPSHOT_ENTRIES`."""


@pytest.fixture(scope="module")
def bed(beds: BedFactory) -> Bed:
    made = beds(standard(name=f"{PREFIX}young", subnet=SUBNET, workers=2), NO_SNAPSHOTS)
    made.run("up").expect()
    damage.write_data(made)
    return made


def test_a_member_with_a_stale_member_list_is_replaced(bed: Bed) -> None:
    bed.run("node", "replace", "cp2", "--force", "--yes", "--no-verify").expect()
    bed.ssh("cp3", "systemctl restart etcd && sleep 2 && systemctl restart etcd", timeout=180)
    require_reported(bed, "cp3: its etcd member counts on others that are gone")
    require_repaired(bed, "kbootstrap node replace cp3 --force")


def test_a_node_becomes_an_etcd_host_as_the_refusal_says(bed: Bed) -> None:
    etcd_only = {"hosts": {"w2": {"roles": ["etcd"]}}}
    bed.write(etcd_only)
    bed.run("up").expect(5, "give w2 its former roles again", "`kbootstrap node remove w2`")
    bed.write({})
    bed.run("node", "remove", "w2", "--yes", "--no-verify").expect()
    bed.write(etcd_only)
    bed.run("plan").expect(CHANGES, "etcd.service")
