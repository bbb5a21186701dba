"""Drill results follow their cluster, not its name."""

import uuid

import pytest

from kbootstrap.drills.results.store import drills_dir
from kbootstrap.hosts.identity import ClusterIdentity
from kbootstrap.records.local_state import claim_local_state, own_drills_dir

RELEASED = ClusterIdentity(str(uuid.uuid5(uuid.NAMESPACE_OID, "keys")), "demo")
NEW = ClusterIdentity(str(uuid.uuid4()), "demo")


@pytest.fixture(autouse=True)
def _result_of_an_earlier_release(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    drills_dir("demo").mkdir(parents=True)
    (drills_dir("demo") / "old.json").touch()


def results(directory):
    return [file.name for file in directory.glob("*")]


def test_a_new_cluster_with_an_old_name_has_no_results():
    for claiming in (None, RELEASED, NEW, RELEASED):
        if claiming:
            claim_local_state(claiming)
            assert own_drills_dir(claiming) == drills_dir("demo")
        assert (results(own_drills_dir(RELEASED)), results(own_drills_dir(NEW))) == (["old.json"], [])


@pytest.mark.parametrize(("renamed", "expected"), [(RELEASED, ["old.json"]), (NEW, [])])
def test_a_renamed_cluster_takes_only_its_own_results(renamed, expected):
    claim_local_state(ClusterIdentity(renamed.id, "shop", ("demo",)))
    assert results(drills_dir("shop")) == expected
