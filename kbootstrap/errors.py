"""User-facing errors: what happened, where, with which command, and what to do next."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

Command = tuple[str, ...]
"""The arguments of a kbootstrap command, without the program's name and the inventory."""


class Advice(str):
    """A next step as text, with the commands that it names as data. The first command is the one to try first.

    Each `{}` in the text stands for a command: `Advice("{} joins it", "up")`. A string is split at its spaces.
    """

    commands: tuple[Command, ...]

    def __new__(cls, text: str, *commands: str | Sequence[str]) -> Self:
        parsed = tuple(tuple(one.split() if isinstance(one, str) else one) for one in commands)
        first, *rest = text.split("{}", len(parsed))
        shown = (f"`kbootstrap {shlex.join(one)}`{after}" for one, after in zip(parsed, rest, strict=True))
        advice = super().__new__(cls, first + "".join(shown))
        advice.commands = parsed
        return advice


def advised_commands(hint: str | None) -> tuple[Command, ...]:
    """Return the commands of a hint; none for plain text."""
    return hint.commands if isinstance(hint, Advice) else ()


class KbootstrapError(Exception):
    """Base class of all expected errors. The CLI exits with `exit_code`.

    `message` states what happened and `host` where. `command` and `output` are what ran and what it printed (never a
    secret). `hint` suggests a next step. `code` is a stable name for the cause.
    """

    exit_code = 1

    def __init__(
        self,
        message: str,
        *,
        host: str | None = None,
        command: str | None = None,
        output: str | None = None,
        hint: str | None = None,
        code: str | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.host = host
        self.command = command
        self.output = output
        self.hint = hint
        self.code = code

    def __str__(self) -> str:
        return f"{self.host}: {self.message}" if self.host else self.message


@dataclass(frozen=True, slots=True)
class Problem:
    """One problem in user input, with its location (1-based line and column).

    `excerpt` is the source line with a caret under the column. It is omitted if it might reveal a secret.
    """

    message: str
    file: str | None = None
    line: int | None = None
    column: int | None = None
    hint: str | None = None
    excerpt: str | None = None

    @property
    def place(self) -> str:
        """The location as `file:line:column`, without the unknown parts."""
        return ":".join(str(part) for part in (self.file, self.line, self.column) if part is not None)


class InvalidInput(KbootstrapError):
    """An inventory or playbook is invalid. Holds all problems found, not just the first."""

    exit_code = 3

    def __init__(self, message: str, problems: Sequence[Problem] = (), *, hint: str | None = None) -> None:
        super().__init__(message, hint=hint)
        self.problems = tuple(problems)


class Unreachable(KbootstrapError):
    """Connecting or logging in to a host failed: network, host key, credentials or sudo."""

    exit_code = 4


class PreflightFailed(KbootstrapError):
    """The hosts do not meet the operation's requirements; `problems` lists every reason. No host was changed."""

    exit_code = 5

    def __init__(
        self, message: str, problems: Sequence[Problem] = (), *, hint: str | None = None, code: str | None = None
    ) -> None:
        super().__init__(message, hint=hint, code=code)
        self.problems = tuple(problems)


class PkiUnusable(PreflightFailed):
    """The cluster's CAs and keys on the hosts are inconsistent, incomplete or expired.

    No host was changed. The CAs and keys are not regenerated, because an existing cluster would reject new ones.
    """


class Locked(KbootstrapError):
    """Another kbootstrap run holds the cluster's lock because it is changing the cluster."""

    exit_code = 6


class CheckFailed(KbootstrapError):
    """A host or the cluster did not reach a required state before the deadline, or a verification failed."""

    exit_code = 7


class Unhealthy(CheckFailed):
    """The cluster is unhealthy at the end of a run. Holds all problems."""

    def __init__(self, message: str, problems: Sequence[Problem]) -> None:
        super().__init__(message)
        self.problems = tuple(problems)


class ArtifactError(KbootstrapError):
    """A binary, image or package is unavailable or does not match its digest."""

    exit_code = 8


class CommandFailed(KbootstrapError):
    """A remote or local command failed."""


class LabError(KbootstrapError):
    """The lab's test hosts cannot be created, found or removed."""


class Unexpected(KbootstrapError):
    """A bug in kbootstrap or in one of its dependencies."""

    exit_code = 70  # EX_SOFTWARE from sysexits.h


class HostsFailed(KbootstrapError):
    """An operation failed on several hosts. `failures` holds each host's error."""

    def __init__(self, message: str, failures: Sequence[KbootstrapError], *, hint: str | None = None) -> None:
        super().__init__(message, hint=hint)
        self.failures = tuple(failures)
        if self.failures:
            self.exit_code = max(failure.exit_code for failure in self.failures)
