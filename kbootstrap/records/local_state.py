"""A cluster's state on this machine. It is stored by name, which can change, and which another cluster can have."""

from contextlib import suppress
from pathlib import Path

from kbootstrap.engine.journal import state_dir
from kbootstrap.hosts.identity import ClusterIdentity

_OWNER = "cluster-id"
"""The file with the ID of the cluster whose results are in `drills`. Those of others are in `drills-ID`."""
_DRILLS = "drills"
_KEPT_ON_RENAME = (_DRILLS, "kubeconfigs", "known_hosts")


def own_drills_dir(identity: ClusterIdentity) -> Path:
    """Return the directory with the drill results of this very cluster. It may not exist."""
    directory = state_dir(identity.name)
    return directory / (_DRILLS if _owns(identity, directory) else f"{_DRILLS}-{identity.id}")


def claim_local_state(identity: ClusterIdentity) -> None:
    """Set aside the drill results of another cluster with this name, and take over the state of former names."""
    with suppress(OSError, RuntimeError):  # no home directory, or a read-only one
        directory = state_dir(identity.name)
        if not _owns(identity, directory):
            _move_files(directory / _DRILLS, directory / f"{_DRILLS}-{_owner(directory) or 'earlier'}")
        if _owner(directory) != identity.id:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            (directory / _OWNER).write_text(f"{identity.id}\n")
        _move_files(directory / f"{_DRILLS}-{identity.id}", directory / _DRILLS)
        for former in map(state_dir, identity.former_names):
            for name in _KEPT_ON_RENAME if _owns(identity, former) else ():
                _move_files(former / name, directory / name)


def _owner(directory: Path) -> str:
    with suppress(OSError, ValueError):
        return (directory / _OWNER).read_text().strip()
    return ""


def _owns(identity: ClusterIdentity, directory: Path) -> bool:
    """Whether the directory is the cluster's. Without an owner, it is older than all clusters that began with an ID."""
    owner = _owner(directory)
    return owner == identity.id if owner else identity.is_derived


def _move_files(source: Path, target: Path) -> None:
    for file in sorted(source.glob("*")):
        target.mkdir(mode=0o700, exist_ok=True)
        file.replace(target / file.name)
