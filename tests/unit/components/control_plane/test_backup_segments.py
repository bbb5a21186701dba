"""Retention keeps the chains of recorded changes whole, and `prune` deletes only what no snapshot needs."""

import json
import random
import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from kbootstrap.facts.installed.changes import parse_segment
from tests.unit.components.control_plane.backup_world import make_world
from tests.unit.components.control_plane.test_backup_retention import PROGRAM, START, Copy


def stamp(time):
    return f"{time:%Y-%m-%dT%H:%M:%SZ}"


@pytest.mark.parametrize("seed", range(8))
def test_every_recorded_moment_of_the_window_keeps_a_snapshot_and_their_number_stays_small(seed):
    """A week of backups with `last: 1`; some are damaged, and some follow a gap. A revision is an hour."""
    chance, copies, starts, first = random.Random(seed), [], [0], {}
    for hour in sorted(chance.sample(range(1, 168), 60)):
        is_gap = chance.random() < 0.1
        starts += [hour] * is_gap
        copies.append(Copy(f"b{hour}", START + timedelta(hours=hour), hour, good=chance.random() > 0.1))
        if copies[-1].good:
            first.setdefault(starts[-1], hour)
        chains = "".join(f"{stamp(START + timedelta(hours=start))}/{start} " for start in starts)
        variables = {"last": 1, "cutoff": stamp(START + timedelta(hours=hour - 48)), "chains": chains}
        command = [
            "awk",
            *(word for item in variables.items() for word in ("-v", "{}={}".format(*item))),
            "-f",
            PROGRAM,
        ]
        lines = "".join(copy.line() for copy in reversed(copies))
        output = subprocess.run(command, input=lines, capture_output=True, text=True, check=True).stdout
        copies = [copy for copy in copies if f"keep {copy.name} " in output]
        oldest = output.partition("oldest ")[2].strip()
        bases = [copy.revision for copy in copies if copy.good and stamp(copy.made) >= oldest]
        for moment in range(max(0, hour - 48), hour + 1):
            start = max(start for start in starts if start <= moment)
            assert first.get(start, moment + 1) > moment or any(start <= base <= moment for base in bases)
        assert len(bases) <= 6 + sum(start > hour - 100 for start in starts)


def test_prune_deletes_the_changes_before_the_oldest_snapshot_that_the_window_needs(tmp_path):
    world, now = make_world(tmp_path), datetime.now(UTC).replace(microsecond=0)
    changes = world.directory / "changes"
    (changes / ".queues/offsite").mkdir(parents=True)
    for hour in range(100):
        since, until = (int((now + timedelta(hours=one - 100)).timestamp() * 1000) for one in (hour, hour + 1))
        for directory in (changes, changes / ".queues/offsite"):
            (directory / f"{since}-{until}-{hour}-{hour + 1}-{'0' * 16}-abc-cp1.gz.age").touch()
    (changes / "notes.txt").touch()
    for hour in (5, 40, 98, 99):
        made = now + timedelta(hours=hour - 100)
        name = f"demo-{made:%Y%m%dT%H%M%SZ}-cp1"
        (world.directory / f"{name}.tar.age").write_text("x")
        (world.directory / f"{name}.json").write_text(
            json.dumps({"made": stamp(made), "revision": hour, "file": {"bytes": 1}})
        )

    def first_revisions():
        return [
            min(s.after for f in d.iterdir() if (s := parse_segment(f.name)))
            for d in (changes, changes / ".queues/offsite")
        ]

    code, planned, _ = world.run("prune", "local", "plan")
    assert (code, "local changes until" in planned, first_revisions()) == (0, True, [0, 0])
    assert world.run("prune", "local")[:2] == (0, planned)
    assert (first_revisions(), len(world.backups())) == ([38, 38], 3)
    assert (changes / "notes.txt").exists()
    (chain,) = (parse_segment(line.split()[2]) for line in world.run("show-changes")[1].splitlines() if "chain" in line)
    assert (chain.after, chain.last) == (38, 100)
