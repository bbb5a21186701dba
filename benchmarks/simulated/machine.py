"""A simulated host that applies change scripts, to the extent that later facts depend on them."""

import base64
import re
import shlex
import time
from dataclasses import dataclass, field
from pathlib import PurePosixPath

import yaml

from benchmarks.simulated.api import Api
from kbootstrap.components.cluster.manifests import DIRECTORY as MANIFESTS
from kbootstrap.components.node.images import DIGEST_LABEL
from kbootstrap.engine.journal import HOST_JOURNAL
from kbootstrap.facts.system.paths import ABSENT, PathStat
from kbootstrap.model.cluster import Cluster, Host

_FILE = re.compile(
    r"<<'END_OF_FILE'\n(.*?)END_OF_FILE\nchown (\S+?):(\S+) \S+\nchmod (\d+) \S+\n.*?mv -fT \S+ (\S+)", re.DOTALL
)
_DIRECTORY = re.compile(r"^mkdir -p (\S+)\nchown (\S+?):(\S+) \1\nchmod (\d+) \1$", re.MULTILINE)
_LINK = re.compile(r"^ln -sfT (\S+) \S+\nmv -fT \S+ (\S+)$", re.MULTILINE)
_DELIVERY = re.compile(r"^fetch (\w+) \S+\nchmod \d+ \S+\nmv -fT \S+ (\S+)$", re.MULTILINE)
_UNIT = re.compile(r"^stamp=\$\((?:set -- (.*?); for f;)?.*\)\n(?:.*\n)*?if ! systemctl .* (\S+); then$", re.MULTILINE)
_IMAGE = re.compile(rf"images label (\S+) {DIGEST_LABEL}=(\w+)")

_NOTE = re.compile(rf"&& printf '%s\\n' '(.*)' >>{HOST_JOURNAL}")


@dataclass(slots=True)
class Machine:
    """One host of a cluster, bare until it has run change scripts."""

    cluster: Cluster
    host: Host
    api: Api
    files: dict[str, PathStat] = field(default_factory=dict)
    """The files, including directories and symlinks."""
    delivered: dict[str, str] = field(default_factory=dict)
    """The digests of large files, by their paths."""
    units: dict[str, tuple[PurePosixPath, ...]] = field(default_factory=dict)
    """The running units, and the files that they were started with."""
    restarted_at: float = 0
    """When a unit was last started."""
    images: dict[str, str] = field(default_factory=dict)
    """The imported images, with the digests of their archives."""
    journal: list[str] = field(default_factory=list)

    def text(self, path: PurePosixPath | str) -> str:
        """The content of a file; empty if it is missing."""
        return self.files.get(str(path), ABSENT).content.decode()

    def change(self, script: str) -> None:
        """Apply a change script."""
        for encoded, owner, group, mode, path in _FILE.findall(script):
            self.files[path] = PathStat("file", int(mode, 8), owner, group, base64.b64decode(encoded))
            if path.startswith(f"{MANIFESTS}/"):
                self.api.objects += filter(None, yaml.load_all(self.files[path].content, yaml.CSafeLoader))
        for path, owner, group, mode in _DIRECTORY.findall(script):
            self.files[path] = PathStat("directory", int(mode, 8), owner, group)
        for target, path in _LINK.findall(script):
            self.files[path] = PathStat("link", 0o777, "root", "root", target=target)
        self.delivered |= {path: sha256 for sha256, path in _DELIVERY.findall(script)}
        for files, unit in _UNIT.findall(script):
            self.units[unit], self.restarted_at = tuple(map(PurePosixPath, shlex.split(files))), time.time()
        self.images |= dict(_IMAGE.findall(script))
        self.journal += (f"{line}\n" for line in _NOTE.findall(script))
        self.api.change(script)
