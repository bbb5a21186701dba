"""Polling and retrying until a timeout."""

from collections.abc import Callable

import pytest

from kbootstrap.waiting import poll, poll_until_empty, retry


@pytest.fixture(autouse=True)
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The pauses so far. Only they advance the clock."""
    slept: list[float] = []
    monkeypatch.setattr("time.monotonic", lambda: sum(slept))
    monkeypatch.setattr("time.sleep", slept.append)
    return slept


def attempts(*outcomes: object) -> Callable[[], object]:
    """Return a function that returns or raises the outcomes in order."""
    remaining = list(outcomes)

    def attempt() -> object:
        if isinstance(outcome := remaining.pop(0), Exception):
            raise outcome
        return outcome

    return attempt


def test_the_first_accepted_result_is_returned(pauses: list[float]) -> None:
    assert poll(attempts(1, 2, 3, 4), 60, 2, until=lambda value: value == 3) == 3
    assert pauses == [2, 2]


def test_the_last_attempt_is_after_the_timeout(pauses: list[float]) -> None:
    assert poll_until_empty(attempts("abcd", "abc", "ab", "a", ""), 5, 2) == "a"
    assert pauses == [2, 2, 2]


def test_a_timeout_of_zero_allows_one_attempt(pauses: list[float]) -> None:
    assert poll(attempts(0, 1), 0, 2) == 0
    assert pauses == []


def test_an_ignored_error_is_forgotten_after_a_later_result() -> None:
    assert poll(attempts(KeyError(), 0), 1, 1, ignoring=KeyError) == 0


def test_retry_accepts_any_result() -> None:
    assert retry(attempts(KeyError(), None, "too late"), 60, 1, KeyError) is None


def test_the_last_error_is_raised_at_the_timeout() -> None:
    with pytest.raises(KeyError, match="second"):
        retry(attempts(KeyError("first"), KeyError("second"), "too late"), 1, 1, KeyError)


def test_other_errors_are_raised_at_once(pauses: list[float]) -> None:
    with pytest.raises(ValueError, match="fatal"):
        retry(attempts(ValueError("fatal"), "too late"), 60, 1, KeyError)
    assert pauses == []
