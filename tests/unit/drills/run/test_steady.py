"""The wait for a period without failed requests."""

from types import SimpleNamespace

import pytest

from kbootstrap.drills.run import steady
from kbootstrap.probes.samples import Failure, Samples, Track


@pytest.fixture
def wait(clock, monkeypatch):
    """Wait for 4 s without a failure, while one request a second is sent. Those in `failing` fail after `seconds`."""
    monkeypatch.setattr(steady, "time", clock)

    def run(failing, seconds, timeout):
        def samples():
            good = [at for at in range(int(clock.now)) if at not in failing]
            bad = [Failure(at, at, seconds, "no connection", False) for at in failing if at + seconds <= clock.now]
            return Samples([Track("api-new", began=good, failures=bad)])

        return steady.wait_until_no_failures(SimpleNamespace(samples=samples), 0, 4, timeout)

    return run


@pytest.mark.parametrize("timeout", [28, 28.1, 30])
@pytest.mark.parametrize("seconds", [0.1, 5.1], ids=["refused", "timed out"])
def test_a_refusal_names_the_error_of_the_requests(wait, seconds, timeout):
    assert wait(range(100), seconds, timeout) == ["api-new: 4 requests failed; first: no connection"]


@pytest.mark.parametrize(("now", "failing", "ended"), [(0, [], 4), (9, [], 9), (9, [8], 13)])
def test_time_that_has_passed_without_a_failure_counts(wait, clock, now, failing, ended):
    clock.now = now
    assert (wait(failing, 0.1, 30), clock.now) == ([], ended)
