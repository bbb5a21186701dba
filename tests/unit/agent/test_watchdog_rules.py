"""When a daemon hangs, and whether it may be killed."""

from functools import reduce

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.agent.watchdog.rules import Process, Sample, Suspicion, assess, may_kill_apiserver, may_kill_etcd
from tests.support.agent_servers import RESULTS

IDLE, STOPPED, WORKER = Process(1, "S", 0), Process(2, "T", 0), Process(2, "S", 0)
SILENT, BUSY = Sample([IDLE], times_out=True), Sample([IDLE], times_out=True, is_busy=True)


def after(samples):
    return reduce(assess, samples, Suspicion())


FROZEN, HUNG, LONG_HUNG = after([Sample([STOPPED])] * 4), after([SILENT] * 30), after([SILENT] * 90)


@pytest.mark.parametrize(
    ("samples", "reason"),
    [
        ([Sample([IDLE, STOPPED])] * 3, ""),
        ([Sample([IDLE, STOPPED])] * 4, "it was frozen"),
        ([Sample([Process(1, "T", switches)]) for switches in range(9)], ""),  # throttled by signals
        ([Sample([Process(1, "t", 0)])] * 9, ""),  # in a debugger
        ([SILENT] * 29, ""),
        ([SILENT] * 30, "it did not respond"),
        ([SILENT] * 29 + [Sample([IDLE]), SILENT], ""),
        ([Sample([IDLE, WORKER])] * 31, ""),
        ([Sample([IDLE, WORKER], is_on_timer=True)] * 31, "it did not respond"),
        ([Sample([IDLE], is_on_timer=True)] * 31, ""),
    ],
)
def test_the_evidence(samples, reason):
    assert after(samples).reason == reason


@given(st.lists(st.permutations([SILENT, SILENT, BUSY]), min_size=40))
def test_a_daemon_that_works_a_third_of_the_time_is_only_slow(groups):
    assert not after(sample for group in groups for sample in group).is_reported


@pytest.mark.parametrize(
    ("rule", "suspicion", "checks", "expected"),
    [
        (may_kill_etcd, FROZEN, "-.-", True),
        (may_kill_etcd, FROZEN, "-EE", False),
        (may_kill_etcd, HUNG, "S..", True),
        (may_kill_etcd, HUNG, "...", False),
        (may_kill_etcd, LONG_HUNG, "S.U", False),
        (may_kill_etcd, LONG_HUNG, "S..UU", False),
        (may_kill_etcd, HUNG, "S", False),
        (may_kill_etcd, LONG_HUNG, "S", True),
        (may_kill_etcd, LONG_HUNG, "SSE", True),
        (may_kill_etcd, LONG_HUNG, "SE-", False),
        (may_kill_etcd, LONG_HUNG, "S??", False),
        (may_kill_apiserver, FROZEN, "---", True),
        (may_kill_apiserver, HUNG, "S.S", True),
        (may_kill_apiserver, HUNG, "...", False),
        (may_kill_apiserver, LONG_HUNG, "SSS", False),
        (may_kill_apiserver, LONG_HUNG, "SSR", False),
        (may_kill_apiserver, HUNG, "SLL", False),
        (may_kill_apiserver, HUNG, "SUR", True),
        (may_kill_apiserver, HUNG, "S", True),
    ],
)
def test_peers_are_asked_first(rule, suspicion, checks, expected):
    """The first check is the daemon's own; `-` is pending."""
    own, *peers = (RESULTS[letter].outcome if letter in RESULTS else None for letter in checks)
    assert rule(suspicion, own, peers) == expected
