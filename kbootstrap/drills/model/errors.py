"""Errors that prevent a drill from starting. The cluster is unchanged."""

from collections.abc import Sequence

from kbootstrap.errors import PreflightFailed, Problem


class DrillRefused(PreflightFailed):
    """A safety check blocked the drill. The cluster is unchanged."""

    def __init__(self, message: str, reasons: Sequence[str] = (), *, hint: str | None = None) -> None:
        super().__init__(message, [Problem(reason) for reason in reasons], hint=hint)


class NotPossible(DrillRefused):
    """The hosts or the inventory do not meet the drill's prerequisites."""
