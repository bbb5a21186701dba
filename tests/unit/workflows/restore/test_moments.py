"""What `--to` accepts."""

import time
from datetime import datetime

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.workflows.backups.archives.moments import describe_moment, parse_moment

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
    ],
)
def test_a_moment_is_shown_with_its_zone(text, shown):
    assert describe_moment(parse_moment(text, NOW)) == shown


@pytest.mark.parametrize(
    "text", ["", "ago", "10m", "10M ago", "3 fortnights ago", "25:00", "2026-11-21", "-5", "14.02", "0001-01-01T00:00"]
)
def test_other_text_is_refused(text):
    with pytest.raises(InvalidInput, match="neither a time nor a revision"):
        parse_moment(text, NOW)


def test_the_future_is_refused():
    with pytest.raises(InvalidInput, match=r"in the future; it is now 2026-11-21T14:30:00\+01:00"):
        parse_moment("2026-11-21T14:02:00Z", NOW)
