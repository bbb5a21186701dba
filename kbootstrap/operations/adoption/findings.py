"""What was read from a kubeadm cluster, and what its translation yields besides the inventory."""

import glob
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any

from kbootstrap.errors import Problem
from kbootstrap.layouts.objects import SystemObjects
from kbootstrap.layouts.setup import Setup
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.adoption.obstacles import EXPRESS, obstacle

_IGNORED = "# These files may have credentials.\n"


@dataclass(frozen=True, slots=True)
class Findings:
    """What was read from a kubeadm cluster."""

    setups: Mapping[str, Setup]
    objects: SystemObjects
    etcd: str
    """The newest version among the members."""
    names: Collection[str]
    """The names and addresses in the certificates of the apiservers."""
    is_encrypted: bool
    kms: Mapping[str, Any] | None = None
    """The KMS v2 plugin that encrypts Secrets."""


@dataclass(slots=True)
class Draft:
    """A translation in progress. The inventory names the copies of the hosts' `files` in `directory`."""

    cluster: Cluster
    found: Findings
    discarded: Collection[str]
    directory: Path = Path("inventory.files")
    files: dict[Path, str] = field(default_factory=dict, repr=False)
    obstacles: list[Problem] = field(default_factory=list)
    unmanaged: list[tuple[str, str]] = field(default_factory=list)
    """Each host and path of a file that stays in use, although the inventory lacks it."""

    def copy(self, host: Host, daemon: str, path: str, content: str, *, secret: bool = False) -> str:
        """Add a host's file, and return its path for the inventory. Hosts with the same content share one.

        A `.gitignore` in the directory keeps a `secret` one out of git.
        """
        local = self.directory / daemon / PurePosixPath(path).name
        if self.files.setdefault(local, content) != content:
            local = self.directory / "hosts" / host.name / daemon / path.strip("/").replace("/", "-")
            self.files[local] = content
        if secret:
            ignore, line = self.directory / ".gitignore", f"/{glob.escape(str(local.relative_to(self.directory)))}\n"
            self.files[ignore] = "".join(dict.fromkeys((*self.files.get(ignore, _IGNORED).splitlines(True), line)))
        return str(local)

    def refuse(self, what: str, setting: str, host: str = "", remedy: str = EXPRESS) -> None:
        """Add an obstacle, unless `--discard` names its setting."""
        if not setting or setting not in self.discarded:
            self.obstacles.append(obstacle(what, remedy, setting, host))
