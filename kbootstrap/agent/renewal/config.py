"""The configuration of the renewal timer."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from kbootstrap.agent.programs import call
from kbootstrap.agent.runs import RunFiles

RUN_SECONDS = 3600
"""The timeout of a run, in which a control-plane host may sign for a thousand others."""
RECORD, ERROR = "record", "error"
"""Files in the state directory."""


class Config(NamedTuple):
    """The settings of one host. Times are in seconds, except for `days`."""

    host: str
    days: int
    window: int
    """A certificate with less time left is due."""
    signing_interval: int
    grace: int
    """How long runs may fail before that is reported."""
    clock_skew: int
    clocks: Sequence[str]
    """The HTTPS servers whose time a control-plane host compares with its own before it signs."""
    request_timeout: int
    state: str
    stamps: str
    runs: RunFiles
    cas: Sequence[str]
    """On control-plane hosts, each has its key beside it."""
    api_ca: str
    namespace: str
    offers: str
    kubectl: Sequence[str]
    settle_seconds: float = 10
    """How long a restarted daemon must keep running."""

    def path(self, *names: str) -> Path:
        """Return a path in the state directory."""
        return Path(self.state, *names)

    def kube(self, *arguments: str) -> str:
        """Return the output of kubectl as administrator. Raises ProgramError."""
        return call(
            (*self.kubectl, f"--request-timeout={self.request_timeout}s", *arguments), 12 * self.request_timeout
        )
