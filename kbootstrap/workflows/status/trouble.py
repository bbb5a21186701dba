"""A problem that `status` reports."""

from dataclasses import dataclass

RESTORE_FILES = "`kbootstrap up` restores its files"


@dataclass(frozen=True, slots=True)
class Trouble:
    """What is wrong, where, and the next step. A command in `next` works in the state that `what` describes."""

    where: str
    what: str
    next: str
