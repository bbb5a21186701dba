"""The marker file for a running or finished restore on a host, with the data needed to resume or undo it."""

from collections.abc import Collection
from contextlib import suppress
from pathlib import PurePosixPath

from pydantic import BaseModel, ConfigDict, ValidationError

from kbootstrap.components.etcd.members import BUMP_REVISION
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, STATE_DIR, PathState

IN_PROGRESS = STATE_DIR / "restore-under-way.json"
"""While this file exists, the host's API server does not start."""
DONE = STATE_DIR / "restored.json"
ETCD_DROP_IN = PurePosixPath("/run/systemd/system/etcd.service.d/restore.conf")
"""Changes etcd's command during a restore. A reboot removes it."""


RECORD_FACTS = (PathState(IN_PROGRESS), PathState(DONE))


class RestoreRecord(BaseModel):
    """The marker that a restore leaves on hosts. `run` is the ID of the run that began it."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    backup: str
    run: str
    began: str
    revision: int | None = None
    """The revision up to which changes are replayed on the backup, if any are."""
    request: str = ""
    """What the user asked for, such as `latest --to 10m ago`, which would select something else when repeated."""
    bump: int = BUMP_REVISION
    """What is added to etcd's revision."""
    survivor: str = ""
    """The host whose etcd data `recover` uses; empty if a backup is restored."""
    members: tuple[str, ...] = ()
    """The etcd hosts on which the new cluster starts. Earlier releases recorded them only for `recover`."""
    attempt: str = ""
    """The ID of a later run that has started it over, and kept `aside`."""
    kubernetes: str = ""
    """The version that all hosts switch to; empty if they keep theirs."""
    undoing: bool = False
    """Whether `restore --undo` has begun to revert it."""

    @property
    def id(self) -> str:
        """The ID of the run that replaces etcd's data, used in etcd's new token."""
        return self.attempt or self.run

    @property
    def moved(self) -> PurePosixPath:
        """The file below a member's data directory that exists once that run has moved its data away."""
        return self.aside / (f"moved-{self.attempt}" if self.attempt else "moved")

    @property
    def arguments(self) -> str:
        """The arguments of `kbootstrap restore` that select the same data."""
        return self.backup if self.revision is None else f"{self.backup} --to {self.revision}"

    @property
    def aside(self) -> PurePosixPath:
        """The directory for etcd's pre-restore data. It is below the data directory, so nothing is copied."""
        return PurePosixPath(f"before-{self.run}")


def read_record(facts: Facts, path: PurePosixPath) -> RestoreRecord | None:
    """Return a host's unfinished restore (IN_PROGRESS) or its last finished one (DONE), if any."""
    with suppress(ValidationError):
        return RestoreRecord.model_validate_json(facts.get(PathState(path), ABSENT).content)
    return None


def last_restore(host_facts: Collection[Facts], path: PurePosixPath) -> RestoreRecord | None:
    """Return the newest record at a path, unless a later restore has finished: abandoned hosts keep older records."""
    done = max((record.began for facts in host_facts if (record := read_record(facts, DONE))), default="")
    records = (record for facts in host_facts if (record := read_record(facts, path)) and record.began >= done)
    return max(records, key=lambda copy: (copy.began, copy.undoing), default=None)
