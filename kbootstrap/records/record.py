"""The record of a cluster's unfinished operations. It says what was intended; the hosts' state says what is left.

Only control-plane and etcd hosts have it: `resume` runs the recorded command, which a worker must not dictate.
"""

import base64
import shlex
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Annotated

from pydantic import AfterValidator, BaseModel, ConfigDict

from kbootstrap.errors import Command
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, STATE_DIR, PathState
from kbootstrap.former_flags import with_current_flags
from kbootstrap.model.cluster import Host
from kbootstrap.records.request import Kind
from kbootstrap.shell import Script, heredoc, sh

RECORD = PathState(STATE_DIR / "operation.json")
_Stored = Annotated[Command, AfterValidator(with_current_flags)]


class Unfinished(BaseModel):
    """An operation that has begun and not ended. `Request` describes the fields that it shares with this class."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    kind: Kind
    arguments: _Stored = ()
    run: str = ""
    who: str = ""
    since: str = ""
    """When it began, in ISO 8601."""
    hosts: tuple[str, ...] = ()
    target: str = ""
    rollback: _Stored = ()
    progress: str = ""
    error: str = ""
    """Why it stopped; empty if it was interrupted or paused, or still runs."""
    paused: bool = False
    memory: Mapping[str, str] = {}
    """What the hosts' state cannot tell a resumed run, such as a gate that has failed."""

    @property
    def description(self) -> str:
        """A clause with the whole command, who began it and when, and how far it came."""
        if self.kind == Kind.UNKNOWN:
            return f"an operation may be unfinished: no copy of {RECORD.path} can be read"
        origin = ", ".join(filter(None, (self.who, self.since)))
        state = "is paused" if self.paused else "is unfinished"
        details = f"{self.progress and f' {self.progress}'}{self.error and f': {self.error}'}"
        return f"`{shlex.join(self.arguments)}` ({origin}) {state}{details}"


class OperationRecord(BaseModel):
    """The content of the record's file. The copy with the highest `serial` is current."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    serial: int
    cluster: str = ""
    """The cluster's ID."""
    operations: tuple[Unfinished, ...]
    """Oldest first. There are several if, for example, a repair was interrupted during an upgrade."""


def holds_record(host: Host) -> bool:
    """Whether a host has the records of the whole cluster."""
    return host.is_control_plane or host.is_etcd


def parse_record(facts: Facts) -> OperationRecord | None:
    """Return a host's copy of the record; None if it is missing or damaged."""
    with suppress(ValueError):
        return OperationRecord.model_validate_json(facts.get(RECORD, ABSENT).content)
    return None


def current_record(host_facts: Iterable[Facts]) -> OperationRecord | None:
    """Return the newest copy; None if no host has one. Copies that are all damaged stand for an unknown operation."""
    copies = [parse_record(facts) for facts in host_facts if facts.get(RECORD, ABSENT) != ABSENT]
    unknown = OperationRecord(serial=0, operations=(Unfinished(kind=Kind.UNKNOWN),))
    return max(filter(None, copies), key=lambda record: record.serial, default=unknown) if copies else None


def write_record(path: PurePosixPath, content: bytes) -> Script:
    """Return shell code that replaces a root-only file in an existing directory, atomically even in a power cut."""
    temporary = path.with_name(f".{path.name}.kbootstrap")
    return sh(
        t"umask 077\nbase64 -d >{temporary} {heredoc('END_OF_FILE', base64.encodebytes(content).decode())}\n"
        t"sync {temporary}\nmv -fT {temporary} {path}\nsync {path.parent}\n"
    )
