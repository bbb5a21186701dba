"""Former flags in stored command lines: the records of unfinished operations, and the timers of rehearsals."""

from collections.abc import Sequence

_CURRENT = frozendict(
    {
        ("backup", "--on"): "--host",
        ("etcd", "--force"): "--allow-gap",
        ("restore", "--force"): "--skip-validation",
        ("rotate", "--force"): "--ignore-dependents",
        ("upgrade", "--back"): "--rollback",
    }
)
"""By the first word of the command, and the former flag."""


def with_current_flags(arguments: Sequence[str]) -> tuple[str, ...]:
    """Return a stored command line, without the program's name, as this release spells it."""
    return tuple(_CURRENT.get((arguments[0], word), word) for word in arguments)
