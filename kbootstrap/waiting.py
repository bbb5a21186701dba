"""The one way to wait: poll until a condition holds or a timeout expires."""

from collections.abc import Callable
from operator import not_
from typing import cast

from tenacity import Retrying, retry_if_exception_type, retry_if_not_result, stop_after_delay, wait_fixed

Errors = type[Exception] | tuple[type[Exception], ...]


def poll[T](
    read: Callable[[], T], seconds: float, pause: float, *, until: Callable[[T], object] = bool, ignoring: Errors = ()
) -> T:
    """Call `read`, with a `pause` in between, until its result satisfies `until` or `seconds` have passed.

    Return the last result, so that the caller can tell what is still missing. An error in `ignoring` is raised only
    if the last attempt has it. There is at least one attempt, and the last one ends after the timeout.
    """
    return Retrying(
        retry=retry_if_not_result(lambda result: bool(until(result))) | retry_if_exception_type(ignoring),
        stop=stop_after_delay(seconds),
        wait=wait_fixed(pause),
        retry_error_callback=lambda state: cast(T, state.outcome and state.outcome.result()),
    )(read)


def poll_until_empty[T](find: Callable[[], T], seconds: float, pause: float) -> T:
    """Poll until `find` returns nothing, such as no problems. Return what is left at the timeout."""
    return poll(find, seconds, pause, until=not_)


def retry[T](action: Callable[[], T], seconds: float, pause: float, errors: Errors) -> T:
    """Repeat `action` while it raises one of `errors`, and return its result. Raises the last error at the timeout."""
    return poll(action, seconds, pause, until=lambda _result: True, ignoring=errors)
