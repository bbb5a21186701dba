"""Which backup of a volume belongs to a moment of etcd, and that retention keeps it."""

import random
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from kbootstrap.agent.volumes.retention import Listing, plan_retention
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.volumes.finding import VolumeBackup, fitting_backups
from kbootstrap.backups.volumes.index import Repository, Snapshot
from kbootstrap.errors import InvalidInput

ZERO = datetime(2026, 1, 1, tzinfo=UTC)
DAY = 86400
BY_ID, BY_TIME = BackupSelection(Path(), "an-id"), BackupSelection(Path(), to="a time")


def backup(run: int | None, time: int, zero: datetime = ZERO, repository: int = 0) -> VolumeBackup:
    started = None if run is None else zero + timedelta(seconds=run)
    snapshot = Snapshot(id=f"{abs(time):064x}", time=zero + timedelta(seconds=time + 0.5), size="", run=started)
    return VolumeBackup("disk", "demo", Repository(f"pvc-a.{repository:012x}", ()), snapshot)


@pytest.mark.parametrize(
    ("times", "selection", "expected"),
    [
        ([(-DAY, 2 - DAY), (-20, 41), (DAY, DAY + 2)], BY_ID, 1),  # the timers fire together
        ([(-90, -80), (3, 5)], BY_ID, 0),  # `backup run` twice
        ([(None, -DAY), (None, 41), (None, 600)], BY_ID, 1),
        ([(None, -10), (None, 41)], BY_ID, 0),
        ([(None, -3 * DAY), (None, DAY)], BY_ID, 0),
        ([(-DAY, 2 - DAY), (-20, 41)], BY_TIME, 0),
        ([(-20, 2), (DAY, DAY + 2)], BackupSelection(Path()), 1),
        ([(-20, 2), (50, 60), (70, 80)], BackupSelection(Path(), "an-id", volumes_at="2026-01-01 00:01:00 UTC"), 1),
    ],
)
def test_a_moment_gets_the_backup_of_its_run(times, selection, expected) -> None:
    found = [backup(*one) for one in times]
    assert fitting_backups(found, ZERO, selection)[-1] == found[expected]


@pytest.mark.parametrize("text", ["77", "soon"])
def test_volumes_at_takes_only_a_time(text: str) -> None:
    with pytest.raises(InvalidInput, match="--volumes-at"):
        fitting_backups([], ZERO, BackupSelection(Path(), volumes_at=text))


@pytest.mark.parametrize("seed", range(10))
def test_retention_keeps_the_backup_of_every_offered_moment(seed: int) -> None:
    draw, now = random.Random(seed), datetime.now(UTC).replace(microsecond=0)
    starts = sorted(draw.sample(range(-30 * DAY, -600, 600), 120))
    found = [backup(start, start + draw.randrange(300), now, number // 15) for number, start in enumerate(starts)]
    snapshots = [now + timedelta(seconds=start + draw.choice((20, 400, -5))) for start in draw.sample(starts, 6)]
    indexes = (
        {"repository": one.repository.name, "snapshots": [one.snapshot.model_dump(mode="json")]} for one in found
    )
    keep = {"last": 1, "hourly": 0, "daily": 6, "weekly": 0, "monthly": 0, "orphan_days": 7, "window_hours": 72}
    etcd_files = [f"demo-{at:%Y%m%dT%H%M%SZ}-cp1.tar.age" for at in snapshots]
    listing = Listing(indexes, {one.repository.name for one in found}, etcd_files)
    delete, forget, _ = plan_retention(listing, {"pvc-a"}, "", keep, now.timestamp())
    left = [one for one in found if one.snapshot.id not in str(forget) and one.repository.name not in delete]
    assert len(left) < len(found) * 0.6
    assert all(one in left for one in [*{one.time.date(): one for one in found}.values()][-6:])
    for at in (*snapshots, *(now - timedelta(hours=hours) for hours in range(72))):
        for selection in (BY_ID, BY_TIME):
            assert (fitting_backups(found, at, selection) or found[:1])[-1] in left
