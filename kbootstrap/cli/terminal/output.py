"""Console output that strips control characters from untrusted text and never truncates lines."""

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import IO

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
lazy from rich.live import Live

QUIET = ContextVar("QUIET", default=False)
"""Whether to print only errors and the result."""

UNLIMITED = 1_000_000
"""Width used for files and pipes."""

_CONTROLS = dict.fromkeys([*range(32), *range(127, 160)]) | {ord(kept): kept for kept in "\n\t"}
"""Translation table that removes control characters, including escape codes."""


def discard_output(descriptor: int) -> None:
    """Discard all that is written to a file descriptor from now on."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, descriptor)
    os.close(null)


class Output(Console):
    """A Rich console for standard output or error. `aside` marks informational output, which --quiet suppresses."""

    def __init__(
        self, file: IO[str] | None = None, *, stderr: bool = False, aside: bool = False, width: int | None = None
    ) -> None:
        quiet = aside and QUIET.get()
        super().__init__(
            file=file, stderr=stderr, quiet=quiet, width=width, soft_wrap=True, highlight=False, emoji=False
        )
        if width is None and not self.file.isatty():
            self.width = UNLIMITED
        self.live: Live | None = None
        """The progress display on this terminal."""

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Hide the progress display temporarily, so that it does not overwrite a prompt."""
        if self.live is None or not self.live.is_started:
            yield
            return
        self.live.stop()
        yield
        self.live.start()

    def on_broken_pipe(self) -> None:
        """Go on without output. Ctrl-C also ends a reader such as `tee`, and Rich would exit during a task."""
        discard_output(self.file.fileno())

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Render without control characters from hosts or users. With color disabled, drop all styles."""
        for segment in super().render(renderable, options):
            text, style, control = segment
            yield segment if control else Segment(text.translate(_CONTROLS), None if self.no_color else style)
