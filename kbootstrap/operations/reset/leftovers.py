"""Report what is left on a host after its reset."""

from fnmatch import fnmatchcase
from math import ceil
from pathlib import PurePosixPath

from kbootstrap.components import disks
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.directories import DirectoryEntries, DiskUsage
from kbootstrap.facts.system.paths import KEPT_DATA
from kbootstrap.model.cluster import volumes_dir
from kbootstrap.operations.reset.contents import DATA, RUN_ID
from kbootstrap.operations.reset.steps import own_directories
from kbootstrap.operations.reset.target import Purpose, Target
from kbootstrap.shell import sh
from kbootstrap.steps.package import INSTALLED
from kbootstrap.transport.connection import Connection

_JOURNAL = PurePosixPath(HOST_JOURNAL).parent
_OTHERS = {
    f"{_JOURNAL} (the journal)": Succeeds(sh(t"[ -d {_JOURNAL} ]")),
    "packages that kbootstrap installed (`reset --packages` removes them)": Succeeds(sh(t"[ -s {INSTALLED} ]")),
    **{f"{one.path} (a separate file system)": Succeeds(sh(t"mountpoint -q {one.path}")) for one in disks.DIRECTORIES},
}
_UNTIL_REBOOT = "kernel parameters and modules (until the next boot)"


def read_leftovers(target: Target, connection: Connection) -> tuple[str, ...]:
    """Return a phrase for each thing that is still on the host. Raises CommandFailed."""
    directories, volumes = own_directories(target), target.local_volumes
    listed = (*directories, KEPT_DATA, *filter(None, [volumes]))
    facts = read_facts(connection, (*map(DirectoryEntries, listed), *_OTHERS.values()))
    runs = [KEPT_DATA / run for run in facts[DirectoryEntries(KEPT_DATA)] if fnmatchcase(run, RUN_ID)]
    data = {run: f"the data that {'this' if run == target.options.kept else 'an earlier'} run has kept" for run in runs}
    if volumes and {*facts[DirectoryEntries(volumes)]} - {"lost+found"}:
        data[volumes] = "not volumes of this cluster" if target.options.purpose == Purpose.RESET else "volumes"
    others = []
    for directory in directories:
        for name in facts[DirectoryEntries(directory)]:
            if holds := next((one.holds for one in DATA if one.directory == directory and one.has(name)), ""):
                data[directory / name] = holds
            elif name != "lost+found" and directory / name not in (*directories, volumes_dir(target.cluster)):
                others.append(f"{directory / name} (not kbootstrap's)")
    sizes = read_facts(connection, [*map(DiskUsage, data)])
    return (
        *(f"{path} ({holds}{_size(sizes[DiskUsage(path)])})" for path, holds in data.items()),
        *others,
        *(what for what, test in _OTHERS.items() if facts[test]),
        _UNTIL_REBOOT,
    )


def _size(size: int | None) -> str:
    return "" if size is None else f", {ceil(size / 2**20):,} MiB"
