"""Machine-wide resources that labs use: tmpfs disks, and sysctls that are not namespaced.

Running many hosts needs higher values for some settings, and software on the hosts (a kubelet, sysctl.d) changes
others. The first lab saves the original values, and removing the last lab restores them.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from kbootstrap.lab.command import run
from kbootstrap.lab.keys import write
from kbootstrap.lab.lock import locked

STATE = Path("/var/lib/kbootstrap-lab")
LOCKS = Path("/run/lock")

_SYSCTLS = Path("/proc/sys")
_SAVED_SYSCTLS = STATE / "sysctls.json"
_LOCK = LOCKS / "kbootstrap-lab"
_LOCK_SECONDS = 150
_REMOVE_SECONDS = 120

# Sized for fifty hosts that all talk to each other, each with a few inotify users. Traffic between hosts waits in a
# per-CPU queue, which overflowed at the default of 1000 packets. A lost packet costs its sender 0.2 s (TCP's minimum
# retransmission timeout), and a lost SYN costs a second.
_AT_LEAST: Mapping[str, int] = {
    "fs/inotify/max_user_instances": 16_384,
    "fs/inotify/max_user_watches": 1_048_576,
    "net/core/netdev_max_backlog": 16_384,
    "net/ipv4/neigh/default/gc_thresh1": 8_192,
    "net/ipv4/neigh/default/gc_thresh2": 16_384,
    "net/ipv4/neigh/default/gc_thresh3": 32_768,
}
_TOUCHED_BY_HOSTS = (
    "fs/file-max",
    "kernel/keys/root_maxbytes",
    "kernel/keys/root_maxkeys",
    "kernel/panic",
    "kernel/panic_on_oops",
    "vm/max_map_count",
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "vm/swappiness",
)


def claim(directory: Path) -> None:
    """Create a lab's `directory` in /var/lib/kbootstrap-lab, and raise this machine's sysctls to what labs need."""
    with _locked():
        STATE.mkdir(exist_ok=True)
        if not _SAVED_SYSCTLS.exists():
            original = {name: _read_sysctl(name) for name in (*_AT_LEAST, *_TOUCHED_BY_HOSTS)}
            write(_SAVED_SYSCTLS, json.dumps(original).encode())
        for name, least in _AT_LEAST.items():
            if int(_read_sysctl(name)) < least:
                (_SYSCTLS / name).write_text(str(least))
        directory.mkdir(exist_ok=True)


def release(directory: Path) -> None:
    """Remove a lab's `directory`. If no other lab remains, restore this machine's original sysctls."""
    with _locked():
        remove(directory)
        if _SAVED_SYSCTLS.exists() and not any(path.is_dir() for path in STATE.iterdir()):
            for name, value in json.loads(_SAVED_SYSCTLS.read_text()).items():
                if _read_sysctl(name) != value:
                    (_SYSCTLS / name).write_text(value)
            _SAVED_SYSCTLS.unlink()
        with suppress(OSError):  # missing, or it contains another lab
            STATE.rmdir()


def remove(directory: Path) -> None:
    """Remove the directory of a powered-off lab or host, and unmount the tmpfs disks in it."""
    mounts = (Path(line.split()[1]) for line in Path("/proc/self/mounts").read_text().splitlines())
    for disk in (mount for mount in mounts if mount.is_relative_to(directory)):
        # Hosts of other labs still have it mounted, which would keep its data in memory.
        run(["find", str(disk), "-xdev", "-mindepth", "1", "-delete"])
        run(["umount", str(disk)])
    run(["rm", "-rf", "--one-file-system", str(directory)], timeout=_REMOVE_SECONDS)


@contextmanager
def _locked() -> Iterator[None]:
    with locked(_LOCK, timeout=_LOCK_SECONDS):
        try:
            yield
        finally:
            _LOCK.unlink()


def _read_sysctl(sysctl: str) -> str:
    return (_SYSCTLS / sysctl).read_text().strip()


_DISK_SIZE = "1G"
"""The capacity of a disk, which uses only as much memory as is written. A lab's etcd holds about 200 MB."""


def attach_disk(directory: Path) -> None:
    """Mount a tmpfs on this empty directory, unless one is mounted, so that lab hosts do not compete for disk writes.

    The tmpfs is mounted outside the lab host, so its data survives a power-off of that host.
    """
    if not directory.is_mount():
        run(["mount", "-t", "tmpfs", "-o", f"size={_DISK_SIZE},mode=0755", "kbootstrap-lab", str(directory)])
