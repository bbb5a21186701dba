"""Report work on this machine as phases, like work on hosts."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from kbootstrap.errors import KbootstrapError
from kbootstrap.events import PhaseFinished, PhaseStarted, Sink

HERE = "here"
"""The host name that events use for this machine."""


@contextmanager
def reported_phase(emit: Sink, name: str, host: str = HERE) -> Iterator[None]:
    """Emit the start and the outcome of a phase."""
    began = time.monotonic()
    emit(PhaseStarted(name, host))
    error: str | None = None
    try:
        yield
    except KbootstrapError as failure:
        error = failure.message
        raise
    finally:
        emit(PhaseFinished(name, host, time.monotonic() - began, error=error))
