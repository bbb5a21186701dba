"""The next step after Ctrl-C. It is kept up to date in advance, because the process may end without unwinding."""

from kbootstrap.errors import Interrupted

_hint: str | None = None


def advise_if_interrupted(hint: str | None) -> None:
    """Set the next step for a user who interrupts the command from now on."""
    global _hint  # noqa: PLW0603 - like a signal, it belongs to the whole process
    _hint = hint


def interrupted_error() -> Interrupted:
    """Return the error for an interruption at this moment. Any thread may call this, and it takes no lock."""
    return Interrupted("interrupted", hint=_hint)
