"""The self-test of the backup's unit."""

import pytest

from tests.support.simulated.clusters import running
from tests.support.simulated.outcomes import RESTORE
from tests.support.simulated.simulation import INVENTORY
from tests.support.simulated.world.backups import NEEDS_OPENAT2

DROP_IN = "/etc/systemd/system/etcd-backup.service.d/override.conf"


@pytest.fixture
def sim():
    """A cluster whose backup's unit has to change, and then cannot work."""
    sim = running(("cp1",))
    sim.files[INVENTORY] = sim.files[INVENTORY].replace("backup:\n", "backup:\n  schedule: daily\n  metrics: /srv/m\n")
    sim["cp1"].disk.put(NEEDS_OPENAT2, "")
    return sim


def test_up_fails_until_scheduled_backups_can_work(sim):
    for _ in range(2):
        outcome = sim.run("up")
        assert outcome.code == 1
        assert all(part in str(outcome) for part in ("scheduled backups would fail", "systemctl edit etcd-backup"))
    sim["cp1"].disk.put(DROP_IN, "[Service]\nRestrictSUIDSGID=no\n")
    sim.ok("up")
    sim.ok("plan")
    assert not sim["cp1"].disk.find("/run/systemd/system/etcd-backup-test.service")


def test_a_restore_neither_runs_the_test_nor_leaves_it_pending(sim):
    sim.ok(RESTORE)
    sim.ok("plan")
