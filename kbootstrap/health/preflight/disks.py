"""Check that the hosts have enough free space for the installation, and that their data disks are usable."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from math import ceil
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components import disks
from kbootstrap.components.host.packages import missing_packages
from kbootstrap.distros.catalogue import distro_of
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.disks import Placement
from kbootstrap.facts.system.disks import DiskSpace, FileSystem
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.cluster import Cluster, Host

MB = 10**6

INSTALLED_SHARE = 0.05
"""The share of its space that an installed part still needs free, for configuration, logs and small artifacts."""

MIN_INODES = 2_000
"""The inodes that the images and binaries of a new node need, with a margin."""

UNSUITABLE_FILE_SYSTEMS = frozenset({"nfs", "nfs4", "cifs", "smb3", "vfat", "exfat", "ntfs", "ntfs3", "fuseblk"})
"""They lack owners, sockets or the extended attributes that overlayfs needs, or are shared between hosts."""


@dataclass(frozen=True, slots=True)
class SpaceRequirement:
    """The space that a path needs on a new host. `node` and `etcd` select the hosts that it applies to."""

    path: PurePosixPath
    bytes: int
    node: bool = True
    etcd: bool = True


REQUIREMENTS = (
    SpaceRequirement(PurePosixPath("/opt/kbootstrap"), 900 * MB),
    SpaceRequirement(disks.CONTAINERD.path, 1000 * MB, etcd=False),
    SpaceRequirement(disks.KUBELET.path, 100 * MB, etcd=False),
    SpaceRequirement(disks.ETCD.path, 500 * MB, node=False),
    SpaceRequirement(PurePosixPath("/var/log"), 100 * MB),
    SpaceRequirement(STATE_DIR, 5 * MB),
    SpaceRequirement(PurePosixPath("/etc/kubernetes"), 5 * MB),
    SpaceRequirement(PurePosixPath("/run/kbootstrap"), 5 * MB),
)
"""Binaries: about 0.6 GB on a control-plane host, plus the next version during an upgrade. etcd: two preallocated
64 MB WAL segments, a snapshot and a small database."""

_BINARIES = DiskSpace(REQUIREMENTS[0].path)
_SCRIPTS = DiskSpace(PurePosixPath("/var/lib/dpkg"))


def requirements_of(cluster: Cluster, host: Host) -> list[SpaceRequirement]:
    """Return the space requirements that apply to a host, with data directories on their disks."""
    located = {directory.path: directory.location(cluster, host) for directory in disks.directories_of(host)}
    needs = (need for need in REQUIREMENTS if (need.node and host.is_node) or (need.etcd and host.is_etcd))
    return [replace(need, path=located.get(need.path, need.path)) for need in needs]


def disk_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_disks` needs in addition to the installed packages."""
    placements = (directory.fact(cluster, host) for directory in disks.directories_of(host))
    return [*space_facts(cluster, host), _BINARIES, _SCRIPTS, *placements]


def space_facts(cluster: Cluster, host: Host) -> list[DiskSpace]:
    """Return the facts that `check_space` needs."""
    return [DiskSpace(need.path) for need in requirements_of(cluster, host)]


def check_space(cluster: Cluster, host: Host, facts: Facts, *, in_use: bool = False) -> Iterator[Problem]:
    """Report file systems that are full or read-only. With `in_use`, only for the directories that have files."""
    mounts: dict[str, list[tuple[SpaceRequirement, FileSystem]]] = defaultdict(list)
    for need in requirements_of(cluster, host):
        space = facts[DiskSpace(need.path)]
        if space.mount and (space.occupied or not in_use):
            mounts[space.mount].append((need, space))
    for mount, wanted in mounts.items():
        yield from _check_mount(host, mount, wanted)


def check_disks(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report file systems that are missing, full or read-only. Requirements on one file system are added up."""
    yield from check_space(cluster, host, facts)
    yield from _noexec_mounts(cluster, host, facts)
    for directory in disks.directories_of(host):
        now, disk = directory.placement(cluster, host, facts), directory.disk(cluster, host)
        if not now.is_available:
            yield _unavailable(host, directory, now)
        elif disk is not None and disk != now.disk:
            yield from _check_new_disk(host, directory, disk, now)


def _unavailable(host: Host, directory: disks.DataDirectory, now: Placement) -> Problem:
    start = f"systemctl start {directory.unit}"
    if now.disk is None:
        message = f"{directory.path} is in the middle of a move to another disk"
        return Problem.of(host.name, "disk-not-mounted", message, f"on the host, with that disk mounted: {start}")
    return Problem.of(
        host.name,
        "disk-not-mounted",
        f"{directory.path} is not mounted from its disk {now.disk}",
        f"on the host: mount {now.disk}; {start}. If the disk is lost, see `kbootstrap manual host-setup disks`",
    )


def _check_new_disk(host: Host, directory: disks.DataDirectory, disk: str, now: Placement) -> Iterator[Problem]:
    """Report why a disk cannot take a data directory."""
    key, target = f"host.disks.{directory.name}", directory.on(disk)
    if not now.file_system:
        message = f"no disk is mounted at {disk} ({key})"
        hint = "mount it, with an entry in /etc/fstab; the key names the mount point, not a directory below it"
    elif now.file_system in UNSUITABLE_FILE_SYSTEMS:
        message = f"{disk} ({key}) has the file system {now.file_system}, which cannot hold {directory.path}"
        hint = "use a disk with ext4 or XFS"
    elif now.is_linked:
        message = f"{directory.path} is {target} already, through another link or mount"
        hint = f"set {key} to {now.disk or 'null'} for this host"
    elif now.is_occupied:
        message = f"{target} ({key}) is not empty, and is not the data that {directory.daemon} uses"
        hint = f"on the host, if nothing uses it: mv {target} $(mktemp -d -p {disk})"
    else:
        if not now.mounts_at_boot and now.file_system != "zfs":  # ZFS mounts its datasets itself
            message = f"{disk} ({key}) is not in /etc/fstab, and {directory.daemon} does not start without it"
            yield Problem.of(
                host.name, "disk-not-in-fstab", message, "add it, so that it is mounted at boot", warning=True
            )
        return
    yield Problem.of(host.name, "disk-unusable", message, hint)


def _noexec_mounts(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report noexec mounts. dpkg's directory, where it runs package scripts, matters only if packages are missing."""
    executables = {_BINARIES: "kbootstrap's binaries"}
    if distro_of(facts[Identity()]).takes_debs and missing_packages(cluster, host, facts):
        executables[_SCRIPTS] = "the installation scripts of packages"
    for fact, what in executables.items():
        if facts[fact].no_exec:
            mount = facts[fact].mount
            yield Problem.of(
                host.name,
                "disk-noexec",
                f"{mount} is mounted noexec, and {what} ({fact.path}) are run from there",
                f"on the host: mount -o remount,exec {mount}, and remove noexec from /etc/fstab",
            )


def _check_mount(host: Host, mount: str, wanted: Sequence[tuple[SpaceRequirement, FileSystem]]) -> Iterator[Problem]:
    space = wanted[0][1]
    amounts = {str(need.path): need.bytes * (INSTALLED_SHARE if usage.occupied else 1) for need, usage in wanted}
    needed = sum(amounts.values())
    if space.read_only:
        yield Problem.of(
            host.name,
            "disk-read-only",
            f"{mount} is mounted read-only, and {', '.join(amounts)} must be written",
            f"check `dmesg` on {host.name} for disk errors, then: mount -o remount,rw {mount}",
        )
    elif space.free_bytes < needed:
        purposes = ", ".join(f"{path} {ceil(amount / MB)} MB" for path, amount in amounts.items())
        yield Problem.of(
            host.name,
            "disk-full",
            f"{mount} has {space.free_bytes // MB} MB free; {ceil(needed / MB)} MB are needed ({purposes})",
            free_space_advice(mount),
        )
    elif space.free_inodes is not None and space.free_inodes < MIN_INODES:
        yield Problem.of(
            host.name,
            "disk-inodes",
            f"{mount} has {space.free_inodes} free inodes; {MIN_INODES} are needed",
            free_inodes_advice(mount),
        )


def free_space_advice(mount: str) -> str:
    """Return the advice for a file system that is short of space."""
    return f"on the host: free up space (du -xh {mount} | sort -h | tail), or use a larger disk"


def free_inodes_advice(mount: str) -> str:
    """Return the advice for a file system that is short of inodes."""
    return f"on the host: find what holds many small files (du --inodes -x {mount} | sort -n | tail)"
