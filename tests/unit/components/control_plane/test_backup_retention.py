"""Backup retention: the awk script is compared with a small model, and its invariants are checked."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kbootstrap.facts.installed.backups import BackupCheck, BackupCopy
from kbootstrap.facts.installed.moments import query_moments

PERIODS = ("last", "hourly", "daily", "weekly", "monthly")
START = datetime(2024, 2, 20, tzinfo=UTC)  # a leap day and a turn of years follow


@dataclass(frozen=True, slots=True)
class Copy:
    name: str
    made: datetime
    revision: int
    good: bool = True
    rehearsed: bool = False

    def stored(self) -> BackupCopy:
        check = BackupCheck(True, "") if self.rehearsed else None
        return BackupCopy(self.name, "cp1", self.made, self.revision, 1, 1, 1, self.good, rehearsed=check)


def decide(copies: Sequence[Copy], keep: Mapping[str, int]) -> dict[str, set[str]]:
    """The reasons for keeping each backup; an empty set for one that is deleted."""
    newest_first = sorted(copies, key=lambda copy: copy.made, reverse=True)
    found = {}
    for word, name, *reasons in query_moments("retention", map(Copy.stored, copies), (), **keep):
        assert word == ("keep" if reasons else "drop")
        found[name] = set(",".join(reasons).split(",")) - {""}
    assert list(found) == [copy.name for copy in newest_first]
    return found


def kept(copies: Sequence[Copy], keep: Mapping[str, int]) -> set[str]:
    return {name for name, reasons in decide(copies, keep).items() if reasons}


def model(copies: Sequence[Copy], keep: Mapping[str, int]) -> set[str]:
    """A reference model of retention that uses the standard library's calendar."""
    good = sorted((copy for copy in copies if copy.good), key=lambda copy: copy.made, reverse=True)
    stays = {copy.name for copy in good[: keep.get("last", 0)]}
    keys: dict[str, Callable[[Copy], object]] = {
        "hourly": lambda copy: copy.made.replace(minute=0, second=0),
        "daily": lambda copy: copy.made.date(),
        "weekly": lambda copy: copy.made.isocalendar()[:2],
        "monthly": lambda copy: (copy.made.year, copy.made.month),
    }
    for period, key in keys.items():
        newest: dict[object, str] = {}
        for copy in good:
            newest.setdefault(key(copy), copy.name)
        stays |= set(list(newest.values())[: keep.get(period, 0)])
    stays |= {max(good, key=lambda copy: (copy.revision, copy.made)).name} if good else set()
    stays |= {copy.name for copy in [copy for copy in good if copy.rehearsed][:1]}
    for copy in copies:
        if not copy.good and sum(other.made > copy.made for other in good) < keep.get("last", 0):
            stays.add(copy.name)
    return stays


@st.composite
def histories(draw: st.DrawFn) -> list[Copy]:
    minutes = draw(st.lists(st.integers(0, 500 * 24 * 60), min_size=0, max_size=40, unique=True))
    return [
        Copy(
            f"demo-{number}",
            START + timedelta(minutes=minute),
            draw(st.integers(1, 1_000)),
            good=draw(st.integers(0, 5)) > 0,
            rehearsed=draw(st.integers(0, 5)) == 0,
        )
        for number, minute in enumerate(minutes)
    ]


policies = st.fixed_dictionaries({"last": st.integers(1, 5)} | {name: st.integers(0, 8) for name in PERIODS[1:]})


@settings(deadline=None, max_examples=150)
@given(histories(), policies)
def test_retention_matches_the_calendar_model(copies: list[Copy], keep: dict[str, int]) -> None:
    assert kept(copies, keep) == model(copies, keep)


@settings(deadline=None, max_examples=60)
@given(histories(), policies)
def test_protected_backups_are_never_deleted(copies: list[Copy], keep: dict[str, int]) -> None:
    good = [copy for copy in copies if copy.good]
    stays = kept(copies, keep)
    if good:
        assert max(good, key=lambda copy: copy.made).name in stays
        assert max(copy.revision for copy in good) == max(copy.revision for copy in good if copy.name in stays)
    rehearsed = [copy for copy in good if copy.rehearsed]
    if rehearsed:
        assert max(rehearsed, key=lambda copy: copy.made).name in stays


@settings(deadline=None, max_examples=60)
@given(histories(), policies, st.data())
def test_pruning_is_idempotent(copies: list[Copy], keep: dict[str, int], data: st.DataObject) -> None:
    """Also where two hosts prune a target at once, and each sees only some of what the other has done."""
    stays = kept(copies, keep)
    gone = [copy for copy in copies if copy.name not in stays]
    half_done = data.draw(st.lists(st.sampled_from(gone), unique=True)) if gone else []
    assert kept([copy for copy in copies if copy not in half_done], keep) == stays


@settings(deadline=None, max_examples=60)
@given(histories(), policies)
def test_a_newer_backup_never_revives_an_older_one(copies: list[Copy], keep: dict[str, int]) -> None:
    """Pruning with an older listing therefore deletes nothing that a newer listing would keep."""
    newest = Copy("demo-new", START + timedelta(days=600), 2_000)
    assert kept([*copies, newest], keep) - {"demo-new"} <= kept(copies, keep)


def test_three_generations() -> None:
    days = [Copy(f"d{number}", START + timedelta(days=number, hours=2), number) for number in range(400)]
    found = decide(days, {"last": 2, "daily": 7, "weekly": 4, "monthly": 6})
    reasons = {name: why for name, why in found.items() if why}
    assert [name for name, why in reasons.items() if "daily" in why] == [f"d{number}" for number in range(399, 392, -1)]
    assert sum("weekly" in why for why in reasons.values()) == 4
    assert sum("monthly" in why for why in reasons.values()) == 6
    assert all((START + timedelta(days=int(name[1:]))).weekday() == 6 for name in _only(reasons, "weekly"))


def _only(reasons: Mapping[str, set[str]], period: str) -> list[str]:
    return [name for name, why in reasons.items() if why == {period}]


@pytest.mark.parametrize("keep", [{"last": 1}, {"last": 1, "daily": 3}])
def test_damaged_backups_displace_none_and_expire(keep: dict[str, int]) -> None:
    old = Copy("old", START, 1)
    damaged = Copy("damaged", START + timedelta(hours=5), 9, good=False)
    assert kept([old, damaged], keep) == {"old", "damaged"}
    new = Copy("new", START + timedelta(hours=9), 2)
    assert "damaged" not in kept([old, damaged, new], keep)


def test_a_wrong_clock_does_not_lose_the_newest_backup() -> None:
    """A backup taken after the clock was set back has an older timestamp, but the newest data."""
    future = Copy("future", START + timedelta(days=3000), 10)
    present = Copy("present", START, 20)
    assert kept([future, present], {"last": 1}) == {"future", "present"}
