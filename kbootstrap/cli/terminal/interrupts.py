"""Ctrl-C: the first asks the command to stop, and the second ends the process, whatever its threads are doing.

A KeyboardInterrupt cannot do the latter: it can land in any cleanup, and unwinding waits for threads, hosts and pipes.
So a thread of its own counts the signals, and exits without unwinding. That is as safe as `kill -9`: the hosts end the
commands and the lock of a closed connection, and each private directory has a process that removes it.
"""

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from types import FrameType

from kbootstrap.cli.terminal.output import Output, discard_output
from kbootstrap.errors import Interrupted

REPORT_SECONDS = 3
"""Timeout for the last message. Nobody may be reading the output."""

Report = Callable[[Output, Output], object]
"""Prints the last message, given standard output and standard error."""


def handle_interrupts(report: Report) -> None:
    """Raise KeyboardInterrupt for the first SIGINT. On the second, call `report` and exit with 130."""
    received, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup)  # unlike a handler, this needs no help from the main thread
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:  # a shell's background jobs ignore it
        signal.signal(signal.SIGINT, _raise_once)
    Thread(target=_exit_on_second, args=(received, report), name="interrupts", daemon=True).start()


def _raise_once(number: int, _frame: FrameType | None) -> None:
    signal.signal(number, lambda *_: None)  # with SIG_IGN, the next would not be counted
    raise KeyboardInterrupt


def _exit_on_second(received: int, report: Report) -> None:
    count = 0
    while count < 2:
        count += os.read(received, 64).count(signal.SIGINT)
    try:
        ending = Thread(target=_end, args=(report,), daemon=True)
        ending.start()
        ending.join(REPORT_SECONDS)
    finally:
        os._exit(Interrupted.exit_code)


def _end(report: Report) -> None:
    # These children have their own process groups, and only a normal exit ends them.
    if multiprocessing := sys.modules.get("multiprocessing"):
        for child in multiprocessing.active_children():
            child.kill()
    with suppress(OSError):
        report(_take_over(1), _take_over(2))


def _take_over(descriptor: int) -> Output:
    """Return a console for a standard stream, and discard what other threads write to that from now on."""
    file = os.fdopen(os.dup(descriptor), "w", errors="replace")
    discard_output(descriptor)
    console = Output(file)
    if file.isatty():  # the progress display hides the cursor, and does not end its last line
        console.show_cursor()
        console.line()
    return console
