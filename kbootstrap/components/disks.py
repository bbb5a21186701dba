"""The data directories of etcd, containerd and the kubelet on other disks.

The daemons keep their usual paths, which CSI drivers assume: DISK/NAME is bind-mounted there. A service does that,
because a mount unit is not retried when a disk appears late, and does nothing on a path that is a mount point already.
"""

from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.node import containerd, kubelet
from kbootstrap.components.node.pods import stop_pods
from kbootstrap.components.service import unit_path
from kbootstrap.components.shell.scripts import install_script
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.disks import STAGE, DataPlacement, Placement
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import EXTRA_SECONDS, FUNCTIONS
from kbootstrap.steps.effects import Keeps, Restarts
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Change, Paths, ServingStep, Step, fingerprint

SCRIPT = LIBEXEC / "data-disk"
RECORDS = CONFIG_DIR / "disks"

NOT_MOUNTED = "is not mounted"
"""Part of the error that a daemon's unit logs while its disk is missing."""


@dataclass(frozen=True, slots=True)
class DataDirectory:
    """A daemon's data directory. `name` is its key in `host.disks`, and its subdirectory on the disk."""

    name: str
    path: PurePosixPath
    daemon: str

    @property
    def unit(self) -> str:
        """The unit that mounts the directory."""
        return f"kbootstrap-disk-{self.name}.service"

    @property
    def drop_in(self) -> PurePosixPath:
        """The file that keeps the daemon from starting without the mount."""
        return unit_path(f"{self.daemon}.d") / "kbootstrap-disk.conf"

    def disk(self, cluster: Cluster, host: Host) -> str | None:
        """Return the disk that the inventory names for the directory on a host."""
        disk: str | None = getattr(cluster.settings_for(host).host.disks, self.name)
        return disk

    def on(self, disk: str | None) -> PurePosixPath:
        """Return where the data is stored on a disk, or without one."""
        return self.path if disk is None else PurePosixPath(disk, self.name)

    def location(self, cluster: Cluster, host: Host) -> PurePosixPath:
        """Return where the inventory wants the data to be stored on a host."""
        return self.on(self.disk(cluster, host))

    def fact(self, cluster: Cluster, host: Host) -> DataPlacement:
        """Return the fact that describes the directory on a host."""
        files = (RECORDS / self.name, unit_path(self.daemon), unit_path(self.unit))
        return DataPlacement(self.path, *files, self.disk(cluster, host))

    def placement(self, cluster: Cluster, host: Host, facts: Facts) -> Placement:
        """Return the state of the directory from a host's preflight facts."""
        return facts.get(self.fact(cluster, host), Placement())


ETCD = DataDirectory("etcd", etcd.DATA, etcd.UNIT)
CONTAINERD = DataDirectory("containerd", PurePosixPath("/var/lib/containerd"), containerd.UNIT)
KUBELET = DataDirectory("kubelet", kubelet.DIRECTORY, kubelet.UNIT)
DIRECTORIES = (ETCD, CONTAINERD, KUBELET)


@dataclass(frozen=True, slots=True)
class DiskScript:
    """The variables of the script that mounts and moves the directories."""

    directories: tuple[DataDirectory, ...] = DIRECTORIES
    records: PurePosixPath = RECORDS
    locks: str = "/run"
    search_path: str = "/usr/sbin:/usr/bin:/sbin:/bin"
    deletion: str = FUNCTIONS
    stage: str = STAGE
    not_mounted: str = NOT_MOUNTED
    spare_mib: int = etcd.MIN_DISK_BYTES // 2**20

    def files(self) -> list[File]:
        """Write the script."""
        variables = asdict(self) | {
            f"directory_{directory.name}": (directory.path, directory.daemon, directory.unit)
            for directory in self.directories
        }
        del variables["directories"]
        return install_script(SCRIPT, **variables)


def directories_of(host: Host) -> tuple[DataDirectory, ...]:
    """Return the data directories that a host's roles need."""
    return (*((ETCD,) if host.is_etcd else ()), *((CONTAINERD, KUBELET) if host.is_node else ()))


@dataclass(frozen=True, slots=True)
class _Relocation:
    """A data directory with its state on a host, and the disk that it belongs on."""

    directory: DataDirectory
    now: Placement
    disk: str | None

    @property
    def is_due(self) -> bool:
        return self.now.disk != self.disk

    @property
    def effects(self) -> tuple[Restarts, Keeps]:
        directory = self.directory
        moves = Keeps((directory.on(self.now.disk),), f"the data of {directory.name}", directory.on(self.disk))
        return Restarts(directory.daemon), moves

    def command(self, action: str) -> Script:
        return sh(t"{SCRIPT} {action} {self.directory.name} {self.disk or ''}")


def _relocations(ctx: HostContext, directories: Iterable[DataDirectory]) -> list[_Relocation]:
    cluster, host = ctx.cluster, ctx.host
    return [
        _Relocation(directory, directory.placement(cluster, host, ctx.facts), directory.disk(cluster, host))
        for directory in directories
    ]


def disks(ctx: HostContext) -> list[Step]:
    """Install the units that mount data directories, and mount those whose daemon is not installed yet."""
    used = [item for item in _relocations(ctx, directories_of(ctx.host)) if item.disk or item.now.has_unit]
    if not used:
        return []
    steps: list[Step] = [*DiskScript().files()]
    for item in used:
        directory = item.directory
        if item.disk or item.is_due:
            steps += _units(directory)
        if item.is_due and not item.now.has_daemon:
            title = f"store {directory.path} in {directory.on(item.disk)}"
            steps.append(Command(title, sh(t"{item.command('movable')}\n{item.command('move')}"), unless=sh(t"false")))
    return steps


def _units(directory: DataDirectory) -> list[Step]:
    unit, daemon, drop_in = unit_path(directory.unit), unit_path(directory.daemon), directory.drop_in
    loaded = sh(t"systemctl show --property=Wants --value {directory.daemon} | grep -qF {directory.unit}")
    return [
        File(unit, render_file("disks/disk.service.j2", directory=directory, script=SCRIPT)),
        Directory(drop_in.parent),
        File(drop_in, render_file("disks/daemon.conf.j2", directory=directory, script=SCRIPT)),
        Command(
            f"enable {directory.unit}",
            sh(t"systemctl enable --quiet --no-reload {directory.unit}\nsystemctl daemon-reload"),
            unless=sh(t"systemctl is-enabled {directory.unit} && {{ [ ! -e {daemon} ] || {loaded}; }}"),
            inputs=(unit, drop_in),
        ),
    ]


def etcd_disk(ctx: HostContext) -> list[Step]:
    """Move the data of an installed etcd member to the disk that the inventory names."""
    return _moves(ctx, (ETCD,), sh(t"systemctl stop {etcd.UNIT}"))


def node_disks(ctx: HostContext) -> list[Step]:
    """Move the data of an installed node to the disks that the inventory names. Runs after the node is drained."""
    stop = sh(t"systemctl stop {kubelet.UNIT}\n{stop_pods()}\nsystemctl stop {containerd.UNIT}")
    return _moves(ctx, (CONTAINERD, KUBELET), stop)


def _moves(ctx: HostContext, directories: tuple[DataDirectory, ...], stop: Script) -> list[Step]:
    items = _relocations(ctx, directories)
    due = tuple(item for item in items if item.is_due and item.now.has_daemon)
    return [
        *([MoveData(due, tuple(directory.daemon for directory in directories), stop)] if due else []),
        *(uninstall(item.directory) for item in items if item.disk is None and (item.now.has_unit or item.is_due)),
    ]


@dataclass(frozen=True, slots=True)
class MoveData(ServingStep):
    """Runs `stop`, moves data directories, and starts those of the `daemons` again that ran, also after a failure."""

    items: tuple[_Relocation, ...]
    daemons: tuple[str, ...]
    stop: Script

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def serves(self, facts: Facts) -> bool:
        """Whether pods may be running. For etcd its unit decides, so that a stopped member is moved first."""
        return kubelet.UNIT in self.daemons

    def diff(self, facts: Facts, touched: Paths) -> Change:
        start = sh(t"""\
running=
for unit in {self.daemons}; do
  case $(systemctl is-active $unit) in inactive | failed) ;; *) running="$running $unit" ;; esac
done
trap '[ -z "$running" ] || systemctl start --no-block $running' EXIT
trap 'exit 1' HUP PIPE TERM""")
        checks, moves = ([item.command(action) for item in self.items] for action in ("movable", "move"))
        paths = [f"{item.directory.on(item.now.disk)} -> {item.directory.on(item.disk)}" for item in self.items]
        return Change(
            title=f"move the data of {' and '.join(item.directory.daemon for item in self.items)}",
            script=joined((*checks, start, self.stop, *moves)),
            fingerprint=fingerprint("move-data", *paths),
            diff="\n".join(paths),
            disrupts=True,
            effects=frozenset(effect for item in self.items for effect in item.effects),
            extra_seconds=EXTRA_SECONDS * len(self.items),
        )


def uninstall(directory: DataDirectory) -> Step:
    """Return the step that unmounts a data directory and removes its unit, once the data is moved or deleted."""
    unit = unit_path(directory.unit)
    return Command(
        f"remove {directory.unit}",
        sh(t"""\
systemctl disable --now --quiet {directory.unit}
left=$([ ! -x {SCRIPT} ] || {SCRIPT} release {directory.name})
[ -z "$left" ] || tell "not deleted, because it was not mounted at {directory.path}:" $left
rm -f {directory.drop_in} {unit}
rmdir {directory.drop_in.parent} 2>/dev/null || true
systemctl daemon-reload
systemctl reset-failed {directory.unit} 2>/dev/null || true"""),
        unless=sh(t"[ ! -e {unit} ]"),
    )
