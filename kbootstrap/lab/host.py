"""The base class of lab hosts: their files on this machine and their power control. Subclasses define how to boot."""

import os
import shutil
import subprocess
import uuid
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass, replace
from importlib.resources import as_file, files
from pathlib import Path

from kbootstrap.lab import cgroups, keys, network
from kbootstrap.lab.contents import HostFile, contents, units
from kbootstrap.lab.spec import LabSpec

_KILL_SECONDS = 20


@dataclass(frozen=True, slots=True)
class Boot:
    """The script that runs a host until it is powered off, the Python package that contains it, and its environment.

    `weight` is the host's CPU share relative to the other hosts of its lab under contention. If `limited`, the lab
    sets a CPU limit on the host's cgroups; otherwise the host applies its own.
    """

    package: str
    script: str
    environment: Mapping[str, str]
    weight: float = 1
    limited: bool = True


@dataclass(frozen=True, slots=True)
class Host(ABC):
    """A lab host. `directory` is its directory on this machine."""

    lab: LabSpec
    name: str
    directory: Path

    @abstractmethod
    def boot(self) -> Boot:
        """Return the script, environment and CPU settings that boot the host."""

    @abstractmethod
    def make_disk(self) -> None:
        """Create the host's disk image or overlay directories, once the host-specific files are in `upper`."""

    @property
    def console(self) -> Path:
        """The log file of the host's console."""
        return self.directory / "console.log"

    @property
    def upper(self) -> Path:
        """The directory of the host's files that differ from the shared base root file system."""
        return self.directory / "upper"

    @property
    def address(self) -> str:
        """The host's address with its prefix length."""
        return f"{self.lab.hosts[self.name].address}/{self.lab.subnet.prefixlen}"

    def is_on(self) -> bool:
        """Whether any of the host's processes is running."""
        return bool(cgroups.processes(self.lab.name, self.name))

    def host_key(self) -> str:
        """Return the host's public SSH key, generating it if needed."""
        return keys.ensure_key(self.upper / "etc/ssh/ssh_host_ed25519_key")

    def prepare(self, authorized_key: str) -> None:
        """Create the host's disk from the base root and its own files, unless it exists."""
        if self.directory.exists():
            return
        unfinished = replace(self, directory=self.directory.with_name(f".{self.name}.new"))
        shutil.rmtree(unfinished.directory, ignore_errors=True)
        (unfinished.upper / "etc/ssh").mkdir(parents=True)
        unfinished.host_key()
        for content in contents(self.lab, self.name, uuid.uuid4().hex, authorized_key):
            unfinished.add(content)
        for unit, target in units(self.lab, self.name):
            unfinished.enable(unit, target)
        unfinished.make_disk()
        unfinished.directory.rename(self.directory)

    def add(self, content: HostFile) -> None:
        """Add a file to the disk that is being prepared."""
        (self.upper / content.path).parent.mkdir(parents=True, exist_ok=True)
        keys.write(self.upper / content.path, content.text.encode(), content.mode)

    def enable(self, unit: str, target: str) -> None:
        """Enable a systemd unit on the disk that is being prepared."""
        wants = self.upper / "etc/systemd/system" / f"{target}.wants"
        wants.mkdir(parents=True, exist_ok=True)
        (wants / unit).symlink_to(f"/lib/systemd/system/{unit}")

    def power_on(self, lock: int) -> None:
        """Boot the host if it is off, without waiting. `lock` is the descriptor of the lab's lock."""
        if self.is_on():
            return
        boot = self.boot()
        groups = cgroups.create(self.lab.name, self.name, boot.weight, limited=boot.limited)
        environment = {
            "PATH": os.environ.get("PATH", os.defpath),
            "LAB_CGROUPS": " ".join(map(str, groups)),
            "LAB_SWITCH": network.namespace_name(self.lab.name),
            "LAB_BRIDGE": network.BRIDGE,
            "LAB_HOST": self.name,
            "LAB_MACHINE": f"{self.lab.name}-{self.name}",
            "LAB_MAC": network.mac_address(self.lab.name, self.name),
            "LAB_DIR": str(self.directory),
            **boot.environment,
        }
        with as_file(files(boot.package) / boot.script) as script, self.console.open("ab") as console:
            subprocess.run(
                ["setsid", "--fork", "sh", str(script), "supervise"],
                env=environment,
                stdin=lock,
                stdout=console,
                stderr=console,
                check=True,
            )

    def power_off(self) -> None:
        """Simulate a power failure: disconnect the network, then kill every process."""
        network.unplug(self.lab.name, self.name)
        cgroups.kill(self.lab.name, self.name, timeout=_KILL_SECONDS)
