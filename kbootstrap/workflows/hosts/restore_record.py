"""The marker file for a running or finished restore on a host, with the data needed to resume or undo it."""

from contextlib import suppress
from pathlib import PurePosixPath

from pydantic import BaseModel, ConfigDict, ValidationError

from kbootstrap.components.control_plane import etcd
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import STATE_DIR, PathState

IN_PROGRESS = STATE_DIR / "restore-under-way.json"
"""While this file exists, the host's API server does not start."""
DONE = STATE_DIR / "restored.json"

BUMP_REVISION = 1_000_000_000
"""More revisions than any cluster writes between a backup and its restore, so that no client has seen the new ones
(Kubernetes documentation, restoring an etcd cluster)."""

RECORD_FACTS = (PathState(IN_PROGRESS), PathState(DONE))


class RestoreRecord(BaseModel):
    """The marker that a restore leaves on hosts. `run` is the ID of the run that began it, used in etcd's new token."""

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
    """The etcd hosts on which `recover` starts the new cluster."""

    @property
    def arguments(self) -> str:
        """The arguments of `kbootstrap restore` that select the same data."""
        return self.backup if self.revision is None else f"{self.backup} --to {self.revision}"

    @property
    def aside(self) -> PurePosixPath:
        """The directory for etcd's pre-restore data. It is on the same file system, so nothing is copied."""
        return etcd.DATA / f"before-{self.run}"


def read_record(seen: Facts, path: PurePosixPath) -> RestoreRecord | None:
    """Return a host's unfinished restore (IN_PROGRESS) or its last finished one (DONE), if any."""
    with suppress(ValidationError):
        return RestoreRecord.model_validate_json(seen[PathState(path)].content)
    return None
