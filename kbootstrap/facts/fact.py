"""The Fact base classes, and batched fact gathering."""

import logging
import re
import secrets
from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Self, cast

from tenacity import retry, retry_if_exception_type, stop_after_attempt

from kbootstrap import grouping
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.connection import CommandNotStarted, Connection, Result
from kbootstrap.transport.log import LOG, excerpt, log_as
from kbootstrap.transport.timeouts import scale_assignment, scaled

READ_TIMEOUT = 60.0
"""Timeout in seconds for a batch, before scaling. A batch only reads, so a host that needs longer is stuck."""

READ_TRIES = 3

PATIENCE = 5
"""The factor for the timeouts of facts that are read again because their answers were late."""

_LOW_PRIORITY = sh(t"""\
renice -n 10 -p $$ >/dev/null 2>&1 || :
echo 10 2>/dev/null >/proc/self/autogroup || :
""")
"""Lowers the priority so that gathering facts does not slow the host: kubectl, etcdctl and openssl use 0.1 CPU s each.

With autogrouping, Linux groups processes by session, and only the nice value of the group counts (sched(7)).
"""


_WITHOUT_SECRETS = re.compile(
    r"kbootstrap\.(distros\.facts|facts\.(network\.\w+|system\.(?!paths)\w+|installed\.(health|versions)))"
)
"""Matches the modules whose facts read no key files and no API objects. `--debug` logs only these facts' output."""


def pause(seconds: int) -> Script:
    """Return a line that waits for about `seconds`, times the timeout scale, in a script that is read patiently."""
    return sh(t"sleep {scaled(-(-seconds // PATIENCE))}\n") if seconds else Script()


@dataclass(frozen=True, slots=True)
class Unknown[T]:
    """A parser's result for a fact that could not be read: the `value` that indicates this, and the reason."""

    value: T
    reason: str
    """It is logged and shown, so it holds no secret."""


class Fact[T](ABC):
    """A query to a host: a shell script and a parser for its output.

    Facts are frozen dataclasses. Equal facts are read once, and one script reads all facts of a class, so the state
    of a hundred files costs one process.
    """

    concurrent: ClassVar[bool] = False
    """Whether the script waits for responses that may be slow. If so, it runs concurrently with the other scripts."""

    @property
    def batch(self) -> Hashable:
        """What the facts have in common that one script reads."""
        return type(self)

    @classmethod
    def setup(cls, facts: Sequence[Self]) -> Sequence[Script]:
        """Return the shell that must precede the script. A batch runs each part once, for all classes that need it."""
        return ()

    @classmethod
    @abstractmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        """Return a POSIX shell script that prints the facts. It runs as root and must not change anything."""

    @classmethod
    @abstractmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, T | Unknown[T]]:
        """Return each fact's value. A fact that could not be read gets a value that indicates this."""


class Facts:
    """The facts gathered from one host."""

    __slots__ = ("_values",)

    def __init__(self, values: Mapping[Fact[Any], object] | None = None) -> None:
        self._values = dict(values or {})

    def __getitem__[T](self, fact: Fact[T]) -> T:
        value = self._values[fact]
        return cast(T, value.value if isinstance(value, Unknown) else value)

    def get[T](self, fact: Fact[T], default: T) -> T:
        """Return the fact's value, or `default` if it was not gathered."""
        return self[fact] if fact in self._values else default

    def reason(self, fact: Fact[Any]) -> str:
        """Return why a fact could not be read; empty if it could, or if its class gives no reasons."""
        value = self._values.get(fact)
        return value.reason if isinstance(value, Unknown) else ""

    def __contains__(self, fact: Fact[Any]) -> bool:
        return fact in self._values

    def __iter__(self) -> Iterator[Fact[Any]]:
        return iter(self._values)

    def merged(self, other: Facts) -> Facts:
        """Return the union of both sets of facts; values in `other` take precedence."""
        return Facts({**self._values, **other._values})


def first_reason(hosts: Iterable[Facts], *facts: Fact[Any]) -> str:
    """Return why one of the facts could not be read on one of the hosts; empty if none has a reason."""
    return next(filter(None, (of_host.reason(fact) for of_host in hosts for fact in facts)), "")


class IncompleteOutput(CommandFailed):
    """The output of a fact-gathering script was cut off, as happens with sudo 1.9.13 when it logs output."""


@retry(retry=retry_if_exception_type(IncompleteOutput), stop=stop_after_attempt(READ_TRIES), reraise=True)
def read_facts(
    connection: Connection, facts: Sequence[Fact[Any]], *, patient: bool = False, urgent: bool = False
) -> Facts:
    """Read facts from a host with one script. Raises CommandFailed if that script does not complete.

    If `urgent`, the script does not yield the CPU to other processes. If `patient`, it is urgent, and its timeouts are
    PATIENCE times as long.
    """
    groups = group_by_class(facts)
    if not groups:
        return Facts()
    boundary = secrets.token_hex(16)
    scale = connection.scale * (PATIENCE if patient else 1)
    script = batch_script(groups, boundary, scale, patient or urgent)
    try:
        with log_as(
            f"read facts: {', '.join(dict.fromkeys(type(fact).__name__ for group in groups for fact in group))}"
        ):
            result = connection.run_script(script, timeout=READ_TIMEOUT * scale)
    except CommandNotStarted:
        raise
    except KbootstrapError as error:
        error.hint = error.hint or _hang_hint(groups, (error.output or "").count(boundary))
        error.output = None  # the partial output may contain private keys
        raise
    return Facts(parse_batch(groups, boundary, result))


def read_fact[T](connection: Connection, fact: Fact[T]) -> T:
    """Read one fact from a host, like `read_facts`."""
    return read_facts(connection, (fact,))[fact]


def read_missing(connection: Connection, facts: Iterable[Fact[Any]], known: Facts, *, urgent: bool = False) -> Facts:
    """Return the `known` facts, and those of the others that they lack. If they lack none, the host is not asked."""
    return known.merged(read_facts(connection, [fact for fact in facts if fact not in known], urgent=urgent))


def _hang_hint(groups: Sequence[Sequence[Fact[Any]]], completed: int) -> str:
    """Return an error hint that names the fact on which gathering hung: the first class without output."""
    name = type(groups[min(completed, len(groups) - 1)][0]).__name__
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name).lower()
    return f"reading the {words} hangs: a failed disk or network mount can cause this; log in and check"


def group_by_class(facts: Iterable[Fact[Any]]) -> list[list[Fact[Any]]]:
    """Group facts by class, in the order in which `batch_script` prints them: `concurrent` classes come last."""
    by_class = grouping.grouped(dict.fromkeys(facts), lambda fact: fact.batch)
    return sorted(by_class.values(), key=lambda group: group[0].concurrent)


def batch_script(
    groups: Sequence[Sequence[Fact[Any]]], boundary: str, scale: float = 1.0, urgent: bool = False
) -> Script:
    """Return one script for all groups from `group_by_class`. Each group's output ends with the `boundary` line.

    `scale` is the factor for the `scaled` timeouts in the scripts. Unless `urgent`, it runs at a low priority.
    """
    end = sh(t"printf '\\n%s\\n' {boundary}")
    body = sh(t":")
    for group in groups:
        # A class's script may be empty, and an empty subshell is a syntax error.
        quiet = Script() if _is_debugged(group) else sh(t" 2>/dev/null")
        subshell = sh(t"(:\n{type(group[0]).script(group)}\n){quiet} </dev/null")
        # Both ends of a pipe run concurrently, and the pipe buffers the output until it is read. This avoids a
        # temporary file, which would fail on a full disk.
        body = sh(t"{subshell} | {{\n{body}\nexec cat\n}}") if group[0].concurrent else sh(t"{body}\n{subshell}")
        body += sh(t"\n{end}")
    setup = joined(dict.fromkeys(sh(t"{part}\n") for group in groups for part in type(group[0]).setup(group)), "")
    return sh(t"{Script() if urgent else _LOW_PRIORITY}{scale_assignment(scale)}{setup}{body}\n")


def _is_debugged(group: Sequence[Fact[Any]]) -> bool:
    """Whether the output and the errors of a group's script are logged."""
    return LOG.isEnabledFor(logging.DEBUG) and bool(_WITHOUT_SECRETS.fullmatch(type(group[0]).__module__))


def parse_batch(groups: Sequence[Sequence[Fact[Any]]], boundary: str, result: Result) -> dict[Fact[Any], object]:
    """Return each fact's value from the output of `batch_script`. Raises IncompleteOutput if it was cut off."""
    parts = result.stdout.split(f"\n{boundary}\n".encode())
    if len(parts) != len(groups) + 1 or result.truncated:
        raise IncompleteOutput(
            "the facts could not be read: the output of the script that inspects the host is incomplete",
            host=result.host,
            command=result.command,
            output=result.errors or None,  # not stdout, which may contain private keys
            hint="check the host for memory or process exhaustion; if sudo logs output (log_output), exempt this user",
        )
    values: dict[Fact[Any], object] = {}
    for group, part in zip(groups, parts, strict=False):
        kind = type(group[0])
        if LOG.isEnabledFor(logging.DEBUG):
            output = excerpt("stdout", part, shown=_is_debugged(group))
            LOG.debug("%s: fact %s%s", result.host, kind.__name__, output or ": no output")
        values.update(kind.parse(group, part))
    for fact, value in values.items():
        if isinstance(value, Unknown):
            LOG.debug("%s: fact %s is unknown: %s", result.host, type(fact).__name__, value.reason)
    return values


class CommandFact[T](Fact[T]):
    """A fact that is read by a shell command of its own, rather than by one script for all facts of its class."""

    @property
    @abstractmethod
    def command(self) -> Script:
        """The shell command that prints the fact. A subclass without parameters sets it as a class attribute."""

    @abstractmethod
    def value(self, output: bytes) -> T:
        """Parse the command's output."""

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        """The last command needs no subshell, since the batch gives the script one."""
        *first, last = (fact.command for fact in facts)
        return joined((*(sh(t"( {command}\n); printf '\\036'") for command in first), last))

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, T | Unknown[T]]:
        parts = output.split(b"\x1e", len(facts) - 1)
        return {fact: fact.value(part) for fact, part in zip(facts, parts, strict=False)}
