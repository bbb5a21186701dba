"""etcd's alarms, and which member a CORRUPT alarm is about."""

from dataclasses import replace

import pytest

from kbootstrap.facts.installed.etcd import Alarm, AlarmKind, KeySpaceHash, diverged_hosts
from tests.support.etcd_members import GOOD


def test_alarms_are_parsed_and_other_errors_skipped() -> None:
    errors = ("etcdserver: no leader", "memberID:18446744073709551615 alarm:NOSPACE ", "alarm:CORRUPT ")
    assert replace(GOOD, alarms=errors).active_alarms == (
        Alarm(AlarmKind.NOSPACE, 2**64 - 1),
        Alarm(AlarmKind.CORRUPT, 0),
    )


@pytest.mark.parametrize(
    ("alarm", "hashes", "expected"),
    [
        pytest.param("memberID:3 alarm:NOSPACE ", (None, None, None), (), id="no corruption"),
        pytest.param("memberID:3 alarm:CORRUPT ", (7, 7, 8), ("cp3",), id="follower"),
        pytest.param("memberID:2 alarm:CORRUPT ", (8, 7, 7), ("cp1",), id="leader blames a follower"),
        pytest.param("memberID:3 alarm:CORRUPT ", (7, 7, 7), ("cp3",), id="difference compacted away"),
        pytest.param("memberID:9 alarm:CORRUPT ", (7, 7, None), (), id="member already removed"),
        pytest.param("alarm:CORRUPT ", (7, 8, 9), None, id="all differ"),
        pytest.param("memberID:3 alarm:CORRUPT ", (7, None, 8), None, id="one against one"),
    ],
)
def test_diverged_hosts(alarm: str, hashes: tuple[int | None, ...], expected: tuple[str, ...] | None) -> None:
    statuses = {f"cp{number}": replace(GOOD, member=number, alarms=(alarm,)) for number in (1, 2, 3)}
    by_host = {host: KeySpaceHash(9, 4, value) if value else None for host, value in zip(statuses, hashes, strict=True)}
    assert diverged_hosts(statuses, by_host) == expected
