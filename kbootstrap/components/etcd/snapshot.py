"""A local etcd snapshot on each member's host, together with the keys that are needed to use it."""

from dataclasses import asdict, dataclass
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LOCAL_BIN
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.etcd import DATA
from kbootstrap.components.shell.scripts import inline_script
from kbootstrap.facts.installed.membership import IDENTITY
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.versions import Version
from kbootstrap.pki import paths
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

DIRECTORY = STATE_DIR / "snapshots"
MAX_SNAPSHOTS = 3
SCHEDULED = "scheduled"
FRESH_MINUTES = 60
"""A run that resumes within this time does not take another snapshot."""


@dataclass(frozen=True, slots=True)
class _Snapshot:
    name: str
    directory: PurePosixPath = DIRECTORY
    keys: PurePosixPath = paths.PKI
    encryption: PurePosixPath = paths.ENCRYPTION_CONFIG
    data: PurePosixPath = DATA
    commands: PurePosixPath = LOCAL_BIN
    identity: PurePosixPath = IDENTITY
    kinds: tuple[str, ...] = ("before", "after")
    scratch: str = ".new"
    kept: int = MAX_SNAPSHOTS
    spare_percent: int = 0
    """The share of the disk that must stay free."""
    kubernetes: str = ""


def snapshot(ctx: HostContext, skip_if: Script = Script()) -> list[Step]:
    """On an etcd host, take and verify a snapshot before a version change, unless the command `skip_if` succeeds.

    Each member's host takes its own, so that no single disk has the only copy. Healthy when
    `sha256sum --check FILE.sha256` succeeds in the snapshot directory.
    """
    if not ctx.host.is_etcd:
        return []
    name = f"before-{ctx.cluster.kubernetes}"
    is_stopped = sh(t"! systemctl is-active --quiet etcd")
    is_fresh = sh(t"find -H {DIRECTORY} -name '{name}-*.sha256' -mmin -{FRESH_MINUTES} 2>/dev/null | grep -q .")
    needless = joined(filter(None, (skip_if, is_stopped, is_fresh)), " || ")
    return [Command(f"snapshot etcd and the cluster's keys to {DIRECTORY}", snapshot_script(name), unless=needless)]


def snapshot_script(name: str) -> Script:
    """Return the script that takes a snapshot. `name` begins with `before-` or `after-`."""
    return inline_script("etcd-snapshot", **asdict(_Snapshot(name)))


def scheduled_script(kubernetes: Version) -> str:
    """Return the script that takes a scheduled snapshot. It leaves more free space than the kubelet needs."""
    wanted = _Snapshot(
        SCHEDULED, kinds=(SCHEDULED,), scratch=".new-scheduled", kept=2, spare_percent=25, kubernetes=str(kubernetes)
    )
    return inline_script("etcd-snapshot", **asdict(wanted))
