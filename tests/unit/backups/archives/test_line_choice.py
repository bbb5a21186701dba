"""Which of a cluster and its forks `latest` means, and whose a name is."""

from datetime import UTC, datetime, timedelta

import pytest

from kbootstrap.agent.storage.names import fork_of, owner_of, owns
from kbootstrap.backups.archives.errors import BackupUnusable
from kbootstrap.backups.archives.line_choice import Line, choose_line, line_at
from kbootstrap.facts.installed.backups import BackupCopy
from kbootstrap.model.forks import line_of, shared_past
from tests.support.backup_history import OWN
from tests.support.forks import ELSEWHERE, PRODUCTION, fork

A, B, NEW = "aaaaaaaa", "bbbbbbbb", {"cp1": "198.18.2.11"}


def day(number):
    return datetime(2026, 1, 1, tzinfo=UTC) + timedelta(number)


def line(last_day, *forks):
    name = f"demo-{day(last_day):%Y%m%dT%H%M%SZ}-cp1" + "".join(f"-fork-{one.id}" for one in forks[:1])
    return Line(line_of(forks), [BackupCopy(name, "cp1", day(last_day), 1, 1, 1, 1, complete=True, forks=forks)])


FIRST, TEST = fork(A, day(10)), fork(A, day(10), beside_parent=True)
SECOND = fork(B, day(20), hosts={"cp1": "198.18.3.11"}, parent_hosts=ELSEWHERE)


@pytest.mark.parametrize(
    ("lines", "hosts", "chosen"),
    [
        pytest.param([line(9), line(15, FIRST)], NEW, A, id="second disaster"),
        pytest.param([line(9), line(15, FIRST)], ELSEWHERE, A, id="second disaster, same addresses"),
        pytest.param([line(9), line(15, FIRST), line(25, SECOND, FIRST)], NEW, B, id="third disaster"),
        pytest.param([line(15, FIRST)], NEW, A, id="the parent's backups were deleted"),
        pytest.param([line(19), line(11, TEST), line(25, SECOND)], NEW, B, id="a test before the first disaster"),
        pytest.param([line(19), line(11, TEST)], PRODUCTION, "", id="production's inventory, after a test"),
        pytest.param([line(12), line(19, TEST)], ELSEWHERE, A, id="a migration"),
        pytest.param([line(19), line(11, TEST)], NEW, None, id="new hosts, after a test"),
        pytest.param([line(19), line(11, TEST)], ELSEWHERE, None, id="a second test"),
        pytest.param([line(9), line(11, TEST)], NEW, None, id="production is lost during a test"),
        pytest.param([line(9), line(11, FIRST)], PRODUCTION, A, id="second disaster, first addresses"),
        pytest.param([line(12), line(19, TEST)], PRODUCTION, None, id="back to the hosts before a migration"),
        pytest.param([line(12), line(19, fork(A, day(10), hosts=PRODUCTION))], PRODUCTION, None, id="same addresses"),
    ],
)
def test_bare_hosts_get_the_line_that_is_beyond_doubt(lines, hosts, chosen):
    if chosen is not None:
        assert choose_line(lines, hosts.values(), None) == chosen
        return
    with pytest.raises(BackupUnusable) as refusal:
        choose_line(lines, hosts.values(), None)
    original, copy = refusal.value.output.splitlines()
    assert original.startswith("the original on cp1 (198.18.4.11), last written at 2026-01-")
    assert copy.startswith(f"the fork {A} on cp1 (198.18.")
    assert [original.split()[-1], copy.split()[-1]] == [one.snapshots[0].id for one in lines]


def test_a_moment_is_of_the_ancestor_of_its_time():
    forks = (SECOND.model_copy(update={"revision": 10**9 + 500}), FIRST.model_copy(update={"revision": 100}))
    assert [line_at(forks, moment) for moment in (day(5), day(15), day(25), None)] == ["", A, B, B]
    assert [line_at(forks, moment) for moment in (120, 10**9 + 200, 2 * 10**9 + 600)] == ["", A, B]
    assert choose_line([line(9), line(15, FIRST)], (), day(5)) == ""


def test_the_past_of_a_fork_ends_where_each_ancestor_was_left():
    earlier = SECOND.model_copy(update={"shared_until": day(8)})
    assert shared_past(()) == {"": None}
    assert shared_past((SECOND, FIRST)) == {B: None, A: day(20), "": day(10)}
    assert shared_past((earlier, FIRST))[""] == day(8)


def test_a_name_tells_its_line():
    segment = "1768953600000-1768953615000-1-2-0123456789abcdef-e1-cp1_{}_f1234567.gz.age"
    names = (f"demo-20260101T000000Z-cp1-fork-{A}.json", segment.format(f"f{A}"), segment.format("f1234567"))
    assert [*map(fork_of, names), fork_of("demo-20260101T000000Z-cp1")] == [A, A, "", ""]


@pytest.mark.parametrize("uid", [OWN, ""])
def test_a_fork_and_its_parent_never_own_each_other_s_backups(uid):
    assert owns(owner_of(uid, A), owner_of(OWN[:8], A))
    assert not any(owns(owner_of(uid, A), other) for other in ("", OWN[:8], owner_of(uid, B)))
    assert not owns(uid, owner_of(uid, A))
