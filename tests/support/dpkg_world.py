"""An isolated package database for this machine's real dpkg and apt."""

import fcntl
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path

_APT = """\
Dir "{root}";
Dir::Bin::methods "/usr/lib/apt/methods";
Dir::Etc::parts "/dev/null";
Debug::NoLocking "false";
APT::Architecture "amd64";
APT::Sandbox::User "root";
"""


PRELUDE = 'tell() { echo "message: $*"; }\nsleep() { command sleep 0.05; }\n'
"""The engine's script prelude, with shortened sleeps."""


class PackageWorld:
    """An installed system under `root`, and packages built for a test."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.admin = root / "var/lib/dpkg"
        for directory in ("var/lib/dpkg/updates", "var/lib/dpkg/info", "var/lib/apt/lists/partial", "tmp"):
            (root / directory).mkdir(parents=True)
        for directory in (
            "var/cache/apt/archives/partial",
            "var/log/apt",
            "etc/apt/sources.list.d",
            "etc/apt/preferences.d",
        ):
            (root / directory).mkdir(parents=True)
        (self.admin / "status").touch()
        (root / "apt.conf").write_text(_APT.format(root=root))

    @property
    def environment(self) -> dict[str, str]:
        """The settings that point dpkg and apt at this system instead of the machine's."""
        return {
            **os.environ,
            "LC_ALL": "C",
            "APT_CONFIG": str(self.root / "apt.conf"),
            "DPKG_ROOT": str(self.root),
            "DPKG_ADMINDIR": str(self.admin),
            "DPKG_FORCE": "not-root,script-chrootless,bad-path",
        }

    def package(
        self,
        name: str,
        *,
        depends: str = "",
        script: str = "",
        unpacking: str = "",
        version: int = 1,
        conffile: str = "",
    ) -> Path:
        """Build a package. `script` runs on configuration; `unpacking` runs before, and again if that failed."""
        directory = self.root / "tmp" / name
        (directory / "DEBIAN").mkdir(parents=True, exist_ok=True)
        (directory / "usr/share").mkdir(parents=True, exist_ok=True)
        (directory / "usr/share" / name).write_text("content\n")
        control = f"Package: {name}\nVersion: {version}\nArchitecture: all\nInstalled-Size: 1\n"
        control += "Maintainer: a test <t@example.org>\nDescription: none\n"
        if conffile:
            (directory / "etc").mkdir(exist_ok=True)
            (directory / "etc" / name).write_text(conffile)
            (directory / "DEBIAN/conffiles").write_text(f"/etc/{name}\n")
        (directory / "DEBIAN/control").write_text(control + (f"Depends: {depends}\n" if depends else ""))
        for kind, text in {"postinst": script, "preinst": unpacking, "postrm": unpacking}.items():
            (directory / "DEBIAN" / kind).write_text(f"#!/bin/sh\n{text}\n")
            (directory / "DEBIAN" / kind).chmod(0o755)
        file = self.root / "tmp" / f"{name}.deb"
        subprocess.run(["dpkg-deb", "--build", "--root-owner-group", directory, file], check=True, capture_output=True)
        return file

    def publish(self, suite: str, *files: Path) -> None:
        """Make a suite of a local repository with these packages, and add it to the sources."""
        repository = self.root / "repository"
        index = repository / "dists" / suite / "main/binary-amd64/Packages"
        index.parent.mkdir(parents=True)
        stanzas = []
        for file in files:
            content, name = file.read_bytes(), f"{suite}-{file.name}"
            (repository / name).write_bytes(content)
            fields = subprocess.run(["dpkg-deb", "--field", file], check=True, capture_output=True, text=True).stdout
            stanzas.append(f"{fields}Filename: {name}\nSize: {len(content)}\nSHA256: {sha256(content).hexdigest()}\n")
        index.write_text("\n".join(stanzas))
        (self.root / f"etc/apt/sources.list.d/{suite}.list").write_text(
            f"deb [trusted=yes] copy:{repository} {suite} main\n"
        )

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script the way the engine runs a change."""
        return subprocess.run(
            ["sh", "-eu"], input=script, env=self.environment, capture_output=True, text=True, timeout=60, check=False
        )

    def installed(self) -> dict[str, str]:
        """The state of every package."""
        shown = self.run("dpkg-query --show --showformat='${Package} ${db:Status-Status}\\n'").stdout
        return dict(line.split() for line in shown.splitlines())

    @contextmanager
    def locked(self, file: str) -> Iterator[None]:
        """Hold a lock, like a concurrent package manager."""
        with (self.root / file).open("w") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            yield
