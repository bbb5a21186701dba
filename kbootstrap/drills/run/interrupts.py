"""Signal handling: a drill can be interrupted at any time, and only a second Ctrl-C interrupts its undo."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from types import FrameType
from typing import Any

UNDO_NOTICE = b"\nundoing the fault; a second Ctrl-C leaves that to the hosts' timers\n"

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

Handler = Callable[[int, FrameType | None], Any]


def _raise(_signal: int, _frame: FrameType | None) -> None:
    """Raise KeyboardInterrupt once. Further signals raise nothing, because they would disrupt the cleanup."""
    for stop in STOP_SIGNALS:
        signal.signal(stop, lambda *_: None)  # with SIG_IGN, the CLI would not notice a second Ctrl-C
    raise KeyboardInterrupt


def interruptible() -> AbstractContextManager[None]:
    """Turn every termination signal into a KeyboardInterrupt while the context is open."""
    return _handling(_raise)


@contextmanager
def uninterruptible() -> Iterator[Callable[[], bool]]:
    """Raise nothing for termination signals, and print why. Yields a function that reports whether one arrived."""
    received: list[int] = []

    def on_signal(number: int, _frame: FrameType | None) -> None:
        """Record a signal and print a notice. A handler can interrupt any code, so it must not take a lock."""
        received.append(number)
        os.write(2, UNDO_NOTICE)

    with _handling(on_signal):
        yield lambda: bool(received)


@contextmanager
def _handling(handler: Handler) -> Iterator[None]:
    """Handle SIGINT, SIGTERM and SIGHUP with `handler` in this context. Does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = {stop: signal.signal(stop, handler) for stop in STOP_SIGNALS}
    try:
        yield
    finally:
        for stop, previous in before.items():
            signal.signal(stop, previous)
