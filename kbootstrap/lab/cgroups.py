"""One cgroup per host in every hierarchy of this machine, to contain and find the host's processes.

A process belongs to a host if and only if it is in the host's cgroup. Membership outlives the command that started
the process and, unlike a PID, is never reused for another process.
"""

import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.errors import LabError

_PREFIX = "kbootstrap-lab-"
_CHILDREN = ("supervisor", "machine")  # boot.sh recreates machine
_WEIGHTS = (("cpu.shares", 1024, 262_144), ("cpu.weight", 100, 10_000))
"""The CPU weight file for v1 and v2, with its default and maximum (see the kernel's cgroup documentation)."""
PERIOD_MS = 20
"""The CPU quota period. It is short, because a host that has used its quota is throttled for the rest of it."""
_POLL_SECONDS = 0.02
_REMOVE_SECONDS = 10


@dataclass(frozen=True, slots=True)
class Hierarchy:
    """A cgroup hierarchy: its mount point, and the parent directory of the labs' cgroups."""

    mount: Path
    parent: Path
    unified: bool


def hierarchies(mountinfo: str, membership: str) -> list[Hierarchy]:
    """Parse the hierarchies from /proc/self/mountinfo and /proc/self/cgroup.

    With cgroup v1, a lab goes below the caller's cgroup and shares its limits. With v2, it goes below the root,
    because controllers cannot be enabled below a cgroup that contains processes.
    """
    rows = (line.split(":", 2) for line in membership.splitlines())
    paths = {frozenset(filter(None, controllers.split(","))): path for _, controllers, path in rows}
    mounted: dict[frozenset[str], Hierarchy] = {}
    for line in mountinfo.splitlines():
        left, _, right = line.partition(" - ")
        root, mount = left.split()[3:5]
        kind, _, options = right.split()[:3]
        if kind == "cgroup2":
            mounted.setdefault(frozenset(), Hierarchy(Path(mount), Path(mount), unified=True))
        elif kind == "cgroup":
            controllers = next((names for names in paths if names and names <= set(options.split(","))), None)
            if controllers is not None:
                below = os.path.relpath(paths[controllers], root)
                mounted.setdefault(controllers, Hierarchy(Path(mount), Path(mount, below), unified=False))
    return list(mounted.values())


def machine_hierarchies() -> list[Hierarchy]:
    """Return the cgroup hierarchies that are mounted on this machine."""
    return hierarchies(Path("/proc/self/mountinfo").read_text(), Path("/proc/self/cgroup").read_text())


def groups(lab: str, host: str = "") -> list[Path]:
    """Find the cgroups of a lab or one of its hosts, wherever in each hierarchy they were created."""
    candidates = (
        group / host for hierarchy in machine_hierarchies() for group in _find(hierarchy.mount, _PREFIX + lab)
    )
    return [group for group in candidates if group.exists()]


def _find(top: Path, name: str) -> Iterator[Path]:
    for directory, children, _ in os.walk(top):
        if name in children:
            yield Path(directory, name)
        children[:] = [child for child in children if not child.startswith(_PREFIX)]


def create(lab: str, host: str, weight: float, *, limited: bool) -> list[Path]:
    """Recreate the cgroups of a powered-off host, one per hierarchy, with `weight` times the default CPU weight.

    A `limited` host gets at most `cpu_limit` CPUs.
    """
    remove(lab, host, timeout=_REMOVE_SECONDS)
    groups = [_create(hierarchy, lab, host, weight) for hierarchy in machine_hierarchies()]
    for group in groups if limited else ():
        _limit_cpu(group)
    return groups


def _create(hierarchy: Hierarchy, lab: str, host: str, weight: float) -> Path:
    group = hierarchy.parent / (_PREFIX + lab)
    group.mkdir(exist_ok=True)
    own = group / host
    if not hierarchy.unified and (group / "cpuset.cpus").exists():
        _inherit_cpuset(group)
    own.mkdir()
    if hierarchy.unified:
        for parent in (hierarchy.parent, group, own):
            controllers = (parent / "cgroup.controllers").read_text().split()
            (parent / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in controllers))
    for child in _CHILDREN:
        (own / child).mkdir()
    _set_weight(own, weight)
    # Weight the lab by its number of hosts, so that other work on this machine, such as probing, counts as one more.
    _set_weight(group, sum(child.is_dir() for child in group.iterdir()))
    return own


def _inherit_cpuset(group: Path) -> None:
    """Copy the parent's CPUs and memory nodes, without which a v1 cpuset accepts no process. Children inherit them."""
    for name in ("cpuset.cpus", "cpuset.mems"):
        (group / name).write_text((group.parent / name).read_text())
    (group / "cgroup.clone_children").write_text("1")


def _set_weight(group: Path, weight: float) -> None:
    """Set a group's CPU weight to `weight` times the default."""
    for name, default, maximum in _WEIGHTS:
        if (group / name).exists():
            (group / name).write_text(str(min(round(weight * default), maximum)))


def cpu_limit() -> int:
    """Return a lab host's CPU limit: half of this machine's CPUs, so that one busy host does not stall the others.

    An apiserver without its etcd retries its watches a thousand times a second, and used 1.5 of 2 CPUs for 15 s.
    """
    return max(len(os.sched_getaffinity(0)) // 2, 1)


def _limit_cpu(own: Path) -> None:
    period = PERIOD_MS * 1000
    quota = cpu_limit() * period
    for name, value in {"cpu.cfs_period_us": period, "cpu.cfs_quota_us": quota, "cpu.max": f"{quota} {period}"}.items():
        if (own / name).exists():
            (own / name).write_text(str(value))


def processes(lab: str, host: str = "") -> set[int]:
    """Return the PIDs of a lab or one of its hosts."""
    return {
        pid for group in groups(lab, host) for directory, _, _ in os.walk(group) for pid in _read_pids(Path(directory))
    }


def _read_pids(group: Path) -> Iterator[int]:
    with suppress(OSError):  # removed meanwhile, or (v2) threaded
        yield from map(int, (group / "cgroup.procs").read_text().split())


def kill(lab: str, host: str = "", *, timeout: float) -> None:
    """Send SIGKILL until a lab or host has no processes left. Raises `LabError` after `timeout` seconds."""
    parent = f"/{_PREFIX}{lab}/{host}/" if host else f"/{_PREFIX}{lab}/"
    deadline = time.monotonic() + timeout
    while pids := processes(lab, host):
        if time.monotonic() > deadline:
            raise LabError(f"lab processes {sorted(pids)} survive SIGKILL", hint="check their state with `ps`")
        for pid in pids:
            _kill(pid, parent)
        for group in groups(lab, host):
            _thaw(group)
        time.sleep(_POLL_SECONDS)


def _thaw(group: Path) -> None:
    """Thaw a group. With cgroup v1, frozen processes cannot die, and runc freezes a container while updating it."""
    if (group / "freezer.state").exists():
        for directory, _, _ in os.walk(group):
            with suppress(OSError):  # removed meanwhile
                Path(directory, "freezer.state").write_text("THAWED")


def _kill(pid: int, parent: str) -> None:
    """Kill `pid` if its cgroup is still below `parent`. A pidfd, opened before the check, guards against PID reuse."""
    with suppress(ProcessLookupError, FileNotFoundError):
        if sys.platform != "linux" or not hasattr(os, "pidfd_open"):  # conda's Python is built for older kernels
            if parent in Path(f"/proc/{pid}/cgroup").read_text():
                os.kill(pid, signal.SIGKILL)
            return
        pidfd = os.pidfd_open(pid)
        try:
            if parent in Path(f"/proc/{pid}/cgroup").read_text():
                signal.pidfd_send_signal(pidfd, signal.SIGKILL)
        finally:
            os.close(pidfd)


def remove(lab: str, host: str = "", *, timeout: float) -> None:
    """Remove the empty cgroups of a lab or a host. Raises `LabError` after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    while left := groups(lab, host):
        if time.monotonic() > deadline:
            raise LabError(f"cgroup {left[0]} cannot be removed", hint="check whether it still contains a process")
        for group in left:
            with suppress(OSError):  # busy for a moment after its last process was killed
                for directory, _, _ in os.walk(group, topdown=False):
                    Path(directory).rmdir()
