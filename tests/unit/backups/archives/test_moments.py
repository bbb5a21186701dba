"""What `--to` accepts."""

import time
from datetime import datetime

import pytest

from kbootstrap.backups.archives.moments import (
    describe_moment,
    parse_moment,
    refuse_time_of_day,
    replay_start,
)
from kbootstrap.errors import InvalidInput

NOW = datetime.fromisoformat("2026-11-21T14:30:00+01:00")


@pytest.fixture(autouse=True)
def central_europe(monkeypatch):
    monkeypatch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("14:02", "2026-11-21T14:02:00+01:00"),
        (" 9:05:30\n", "2026-11-21T09:05:30+01:00"),
        ("23:50", "2026-11-20T23:50:00+01:00"),
        ("13:02 UTC", "2026-11-21T14:02:00+01:00"),
        ("14:02Z", "2026-11-20T15:02:00+01:00"),
        ("10m ago", "2026-11-21T14:20:00+01:00"),
        ("1h30m ago", "2026-11-21T13:00:00+01:00"),
        ("2 days ago", "2026-11-19T14:30:00+01:00"),
        ("2026-11-21t13:02:00.250z", "2026-11-21T14:02:00+01:00"),
        ("2026-11-21 08:02:00-05:00", "2026-11-21T14:02:00+01:00"),
        ("2026-07-01 14:02", "2026-07-01T14:02:00+02:00"),
        ("1402", "revision 1402"),
        ("rev:20261120", "revision 20261120"),
        ("1000000541", "revision 1000000541"),
        ("yesterday 14:02", "2026-11-20T14:02:00+01:00"),
        ("12am", "2026-11-21T00:00:00+01:00"),
        ("Dec  1 14:02:00", "2025-12-01T14:02:00+01:00"),
        ("2026-10-25 02:30 CEST", "2026-10-25T02:30:00+02:00"),
        *(
            (text, "2026-11-21T14:02:00+01:00")
            for text in (
                "2:02pm",
                "today 2:02:00 PM",
                "08:02-05:00",
                '"2026-11-21T13:02:00Z"',
                "Sat, 21 Nov 2026 08:02:00 -0500",  # kubectl describe
                "2026-11-21 13:02:00.123456789 +0000 UTC",  # helm list
                "2026-11-21 10:02:00 -0300 -03",
                "Nov 21 14:02:00",  # journalctl
                "2026-11-21T14:02:00+0100",
                "Sat 2026-11-21 14:02:00 CET",  # systemctl
                "Sat Nov 21 13:02:00 UTC 2026",  # date
            )
        ),
    ],
)
def test_a_moment_is_shown_with_its_zone(text, shown):
    assert describe_moment(parse_moment(text, NOW)) == shown


@pytest.mark.parametrize(
    "text",
    [
        "",
        "ago",
        "10m",
        "10M ago",
        "3 fortnights ago",
        "25:00",
        "2026-11-21",
        "-5",
        "14.02",
        "14:02.30",
        "13:00pm",
        "Mon 14:02",
        "0001-01-01T00:00",
    ],
)
def test_other_text_is_refused(text):
    with pytest.raises(InvalidInput, match="neither a time nor a revision"):
        parse_moment(text, NOW)


def test_the_future_is_refused():
    with pytest.raises(InvalidInput, match=r"in the future; it is now 2026-11-21T14:30:00\+01:00"):
        parse_moment("2026-11-21T14:02:00Z", NOW)


@pytest.mark.parametrize(
    "text", ["0930", "20261120", "202611201402", "1795266120", "1795266120000", "2026-10-25 02:30"]
)
def test_each_reading_of_an_ambiguous_moment_is_offered(text):
    with pytest.raises(InvalidInput, match="ambiguous") as caught:
        parse_moment(text, NOW)
    assert len({parse_moment(one, NOW) for one in caught.value.hint.removeprefix("write ").split(" or ")}) == 2


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("14:00-14:05", "period"),
        ("9:00-09:30", "period"),
        ("14:00:00-14:05", "period"),
        ("2026-03-29 02:30", "does not exist"),
        ("14:02 PST", "does not exist"),
        (str(replay_start(541) + 7), "replayed object"),
    ],
)
def test_what_names_no_moment_is_refused(text, message):
    with pytest.raises(InvalidInput, match=message):
        parse_moment(text, NOW)


@pytest.mark.parametrize(("now", "offset"), [("02:15+01:00", "+02:00"), ("09:00+01:00", "+01:00")])
def test_a_time_of_day_is_its_last_occurrence_when_summer_time_ends(now, offset):
    moment = parse_moment("02:30", datetime.fromisoformat(f"2026-10-25T{now}"))
    assert describe_moment(moment) == f"2026-10-25T02:30:00{offset}"


def test_a_revision_is_ambiguous_if_the_backups_have_that_time_of_day():
    refuse_time_of_day("1402", parse_moment("14:10", NOW), NOW)
    with pytest.raises(InvalidInput, match="ambiguous"):
        refuse_time_of_day("1402", parse_moment("14:00", NOW), NOW)
