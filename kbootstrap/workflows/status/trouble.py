"""A problem that `status` reports."""

from dataclasses import dataclass

RESTORE_FILES = "`kbootstrap up` restores its files"


@dataclass(frozen=True, slots=True)
class Trouble:
    """A problem, its location and the next step. Any command in `next` works in the state that `what` describes."""

    where: str
    what: str
    next: str
