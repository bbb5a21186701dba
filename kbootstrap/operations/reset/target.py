"""A host that is to be reset: why, and what it has."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components import disks
from kbootstrap.components.binaries import CONTAINERD, ETCD, KUBELET, LIBEXEC
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.footprint import ALL_UNITS
from kbootstrap.components.node import containerd, kubelet
from kbootstrap.components.service import unit_path
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.directories import DirectoryEntries
from kbootstrap.facts.system.paths import KEPT_DATA, MARK, STATE_DIR
from kbootstrap.model.cluster import Cluster, Host, volumes_are_shared, volumes_dir
from kbootstrap.operations.reset.contents import CONTENTS, Content, Owner
from kbootstrap.shell import Script, sh


def own_units(*units: str) -> Script:
    """Return a command that prints those of the units' files that kbootstrap has written."""
    return sh(t"grep -lsF '{MARK}' {[unit_path(unit) for unit in units]}")


IS_MANAGED = Succeeds(sh(t'[ -e {STATE_DIR} ] || [ -e {LIBEXEC} ] || [ -n "$({own_units(*ALL_UNITS)})" ]'))
"""Whether kbootstrap has changed the host, which starts with creating STATE_DIR."""

_HAS_ETCD = Succeeds(sh(t"[ -L {ETCD.current} ] || {own_units(etcd.UNIT)}"))
_HAS_KUBELET = Succeeds(sh(t"[ -L {KUBELET.current} ] || {own_units(kubelet.UNIT)}"))
_HAS_CONTAINERD = Succeeds(sh(t"[ -L {CONTAINERD.current} ] || {own_units(containerd.UNIT)}"))
HAS_DOCKER = Succeeds(sh(t"[ -d /var/lib/docker ]"))


class Purpose(Enum):
    """The command for which a host is reset, which decides what happens to its data."""

    RESET = auto()
    KEEP_DATA = auto()
    REMOVE = auto()
    REPLACE = auto()
    """The run installs the host again."""


@dataclass(frozen=True, slots=True)
class ResetOptions:
    """How hosts are reset by the run with the ID `run`. `packages` also removes OS packages."""

    purpose: Purpose
    run: str
    packages: bool = False
    confirmed: frozenset[str] | None = None
    """For a plan that is made after the prompt: the `holds` of the deletions that the prompt has listed."""

    def allows(self, holds: str) -> bool:
        """Whether the plan may delete this data: it is the one to be confirmed, or that has listed it."""
        return self.confirmed is None or holds in self.confirmed

    @property
    def kept(self) -> PurePosixPath:
        """The directory for the data that the run moves aside."""
        return KEPT_DATA / self.run


def _is_local(directory: PurePosixPath) -> Succeeds:
    return Succeeds(sh(t"[ ! -e {directory} ] || df --local {directory}"))


def _own_volumes(cluster: Cluster, host: Host) -> PurePosixPath | None:
    return volumes_dir(cluster) if host.is_node and not volumes_are_shared(cluster) else None


def _is_on_disk(directory: disks.DataDirectory) -> Succeeds:
    return Succeeds(sh(t"[ -s {disks.RECORDS / directory.name} ] && mountpoint -q {directory.path}"))


def target_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that a `Target` needs."""
    volumes = _own_volumes(cluster, host)
    return (
        *(_HAS_ETCD, _HAS_KUBELET, _HAS_CONTAINERD, HAS_DOCKER),
        *map(_is_on_disk, disks.DIRECTORIES),
        *(DirectoryEntries(content.directory) for content in CONTENTS),
        *((_is_local(volumes), DirectoryEntries(volumes)) if volumes else ()),
    )


@dataclass(frozen=True, slots=True)
class Target:
    """A host with the `target_facts` from before its reset. Its roles and kbootstrap's own files say what is whose."""

    cluster: Cluster
    host: Host
    options: ResetOptions
    facts: Facts

    def is_owner(self, owner: Owner) -> bool:
        """Whether the host is one on which the entries of this owner are kbootstrap's."""
        facts = self.facts
        return {
            Owner.ANY: True,
            Owner.MEMBER: self.host.is_etcd or facts[_HAS_ETCD],
            Owner.NODE: self.host.is_node or self.runs_pods,
            Owner.RUNTIME: facts[_HAS_CONTAINERD] and not facts[HAS_DOCKER],
        }[owner]

    @property
    def runs_pods(self) -> bool:
        """Whether the host still has kbootstrap's kubelet or containerd."""
        return self.facts[_HAS_KUBELET] or self.facts[_HAS_CONTAINERD]

    def own(self, contents: Sequence[Content]) -> list[Content]:
        """Return those of the contents that are kbootstrap's on this host."""
        return [content for content in contents if self.is_owner(content.owner)]

    def entries(self, directory: PurePosixPath) -> list[PurePosixPath]:
        """Return the entries of a directory, without the one that a file system has for itself."""
        return [directory / name for name in self.facts[DirectoryEntries(directory)] if name != "lost+found"]

    def found(self, content: Content) -> list[PurePosixPath]:
        """Return the paths of a content that exist."""
        return [path for path in self.entries(content.directory) if content.has(path.name)]

    def is_own(self, path: PurePosixPath) -> bool:
        """Whether a path is, or is below, an entry of kbootstrap's."""
        return path.is_relative_to(STATE_DIR) or any(
            content.directory == part.parent and content.has(part.name)
            for content in self.own(CONTENTS)
            for part in (path, *path.parents)
        )

    @property
    def mounted_disks(self) -> list[PurePosixPath]:
        """The data directories that kbootstrap has mounted from other disks."""
        return [directory.path for directory in disks.DIRECTORIES if self.facts[_is_on_disk(directory)]]

    @property
    def local_volumes(self) -> PurePosixPath | None:
        """The directory of the volumes that only this host uses; None if it has none."""
        directory = _own_volumes(self.cluster, self.host)
        return directory if directory and self.facts[_is_local(directory)] else None
