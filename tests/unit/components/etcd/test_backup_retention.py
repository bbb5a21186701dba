"""Backup retention: it is compared with a small model, and its invariants are checked."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kbootstrap.agent.storage.moments import History
from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.agent.storage.retention import expire
from kbootstrap.facts.installed.backups import BackupCheck, BackupCopy, by_latest_data

PERIODS = ("last", "hourly", "daily", "weekly", "monthly")
START = datetime(2024, 2, 20, tzinfo=UTC)  # a leap day and a turn of years follow
NOW = (START + timedelta(days=1000)).timestamp()


@dataclass(frozen=True, slots=True)
class Copy:
    name: str
    made: datetime
    revision: int
    good: bool = True
    rehearsed: bool = False
    host: str = "cp1"
    etcd: str = "1e5"
    problem: str = ""
    confirmed: bool = False
    basis: str = ""

    def stored(self) -> BackupCopy:
        check = BackupCheck(True, "") if self.rehearsed else None
        more = {"rehearsed": check, "cluster_id": self.etcd, "cluster_uid": "02e2cad7", "problem": self.problem}
        more |= {"confirmed": self.confirmed, "basis": self.basis}
        return BackupCopy(self.name, self.host, self.made, self.revision, 1, 1, 1, self.good, **more)


def kept(copies: Sequence[Copy], keep: Mapping[str, int], now: float = NOW) -> set[str]:
    expired = expire(History([copy.stored().snapshot() for copy in copies], ()), keep, 0, now)
    return {copy.name for copy in copies}.difference(expired.backups)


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
def histories(draw: st.DrawFn, *, right_clocks: bool = True) -> list[Copy]:
    minutes = draw(st.lists(st.integers(0, 500 * 24 * 60), min_size=0, max_size=40, unique=True))
    return [
        Copy(
            f"demo-{number}",
            START + timedelta(minutes=minute),
            minute if right_clocks else draw(st.integers(1, 1_000)),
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
@given(histories(right_clocks=False), policies)
def test_protected_backups_are_never_deleted(copies: list[Copy], keep: dict[str, int]) -> None:
    good = [copy for copy in copies if copy.good]
    stays = kept(copies, keep)
    if good:
        assert stays >= model(copies, keep)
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
    newest = Copy("demo-new", START + timedelta(days=600), 10**6)
    assert kept([*copies, newest], keep) - {"demo-new"} <= kept(copies, keep)


def test_three_generations() -> None:
    days = [Copy(f"d{number}", START + timedelta(days=number, hours=2), number) for number in range(400)]
    sundays, ends_of_months = (390, 383), (374, 346, 315, 284, 254)
    stay = {f"d{number}" for number in (*range(393, 400), *sundays, *ends_of_months)}
    assert kept(days, {"last": 2, "daily": 7, "weekly": 4, "monthly": 6}) == stay


@pytest.mark.parametrize("minutes", [2, 360])
def test_last_counts_moments_at_a_target_that_hosts_share(minutes: int) -> None:
    copies = [
        Copy(f"{run}-{host}", START + timedelta(minutes=run * minutes, seconds=30 * host), run, host=f"cp{host}")
        for run in range(5)
        for host in range(3)
    ]
    assert kept(copies, {"last": 3}) == {copy.name for copy in copies[6:]}


@pytest.mark.parametrize("keep", [{"last": 1}, {"last": 1, "daily": 3}])
def test_damaged_backups_displace_none_and_expire(keep: dict[str, int]) -> None:
    old = Copy("old", START, 1)
    damaged = Copy("damaged", START + timedelta(hours=5), 9, good=False)
    assert kept([old, damaged], keep) == {"old", "damaged"}
    new = Copy("new", START + timedelta(hours=9), 2)
    assert "damaged" not in kept([old, damaged, new], keep)


@pytest.mark.parametrize(("hours", "also"), [(1, {"cp1-old-1", "cp2-old-2", "cp2-both-4"}), (25, set())])
def test_the_last_backup_before_a_rotation_stays_for_a_day(hours, also):
    taken = ("cp1-old", "cp1-old", "cp2-old", "cp2-both", "cp2-both", "cp3-new", "cp2-new", "cp2-new")
    copies = [
        Copy(f"{name}-{minute}", START + timedelta(minutes=minute), minute, host=name[:3], basis=name[4:])
        for minute, name in enumerate(taken)
    ]
    assert kept(copies, {"last": 1}, (START + timedelta(hours=hours)).timestamp()) == {"cp2-new-7", *also}


def test_a_wrong_clock_does_not_lose_the_newest_backup() -> None:
    """A backup taken after the clock was set back has an older timestamp, but the newest data."""
    future = Copy("future", START + timedelta(days=3000), 10)
    present = Copy("present", START, 20)
    assert kept([future, present], {"last": 1}) == {"future", "present"}


def daily(days, host=1, *, dated=0, frozen=None, **more):
    """A host's backups, by the day on which it took them. The revision rises by 1,000 a day."""
    made = {day: START + timedelta(days=day + dated, seconds=30 * host) for day in days}
    return [Copy(f"cp{host}-{day}", made[day], frozen or 1000 * day + host, host=f"cp{host}", **more) for day in days]


MISLEADING = {
    "marked as stale": daily(range(4, 10), 3, frozen=3500, problem=NO_QUORUM),
    "stale, of an earlier release": daily(range(4, 10), 3, frozen=3500),
    "of a fast clock": daily(range(4, 9), 3, dated=3),
    "of a slow clock": daily(range(4, 9), 3, dated=-3),
    "of the far future": daily(range(4, 9), 3, dated=3000),
}


@pytest.mark.parametrize("case", MISLEADING)
def test_a_misleading_backup_displaces_none_and_is_not_the_latest(case):
    real, keep = [*daily(range(10)), *daily(range(10), 2)], {"last": 1, "daily": 7}
    assert kept([*real, *MISLEADING[case]], keep) >= kept(real, keep)
    assert latest([*real, *MISLEADING[case]]) == "cp2-9"


def latest(copies):
    return by_latest_data((copy.stored() for copy in copies), START + timedelta(days=10))[0]


RESTORED = {"frozen": 10**9, "etcd": "2e5"}
LATEST = {
    "all members have lost the quorum": (daily([4], 3, frozen=3500, problem=NO_QUORUM), "cp3-4"),
    "a restore": (daily([4], **RESTORED), "cp1-4"),
    "no quorum since a restore": (daily([4], **RESTORED, problem=NO_QUORUM), "cp1-4"),
    "a restore is undone": ([*daily([4], **RESTORED), *daily([5])], "cp1-5"),
    "a host that a restore abandoned": (
        [*daily([4], **RESTORED), *daily([5], 3, frozen=3500, problem=NO_QUORUM)],
        "cp1-4",
    ),
    "such a host of an earlier release": ([*daily([4], **RESTORED), *daily([5], 3, frozen=2500)], "cp1-4"),
    "a rollback to before a restore": (
        [*daily([4], **RESTORED), *daily([5], 1, frozen=1500), *daily([5], 2, frozen=1501)],
        "cp2-5",
    ),
    "one backup since a rollback": ([*daily([4], confirmed=True), *daily([5], 3, frozen=9, confirmed=True)], "cp3-5"),
    "a slow snapshot": ([*daily([4], confirmed=True), *daily([4], 3, frozen=3999, confirmed=True)], "cp1-4"),
    "all disks were rolled back": ([*daily([4], 1, frozen=1500), *daily([4], 2, frozen=1501)], "cp2-4"),
}


@pytest.mark.parametrize(("later", "name"), LATEST.values(), ids=LATEST)
def test_the_latest_backup_stays(later, name):
    copies = [*daily(range(4)), *daily(range(4), 2), *later]
    assert latest(copies) == name
    assert name in kept(copies, {"last": 1})
