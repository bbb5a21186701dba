"""Runs the local apt on behalf of other hosts: with this machine's sources and a private state, installing nothing."""

import os
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kbootstrap.artifacts.artifact import Architecture, local_platform
from kbootstrap.artifacts.deb.repositories import sources_list_line
from kbootstrap.artifacts.deb.sources import all_sources, distribution_sources
from kbootstrap.artifacts.process import run_tool
from kbootstrap.errors import ArtifactError

_INSTALL = re.compile(r"^Inst (?P<name>\S+) (?:\[[^]]*\] )?\((?P<version>\S+) .*\[(?P<arch>\w+)\]\)", re.MULTILINE)
_UNKNOWN_FIELDS = re.compile(
    r"^(?:Filename|Size|MD5sum|SHA\w+|Description\S*|Tag|(?:Pre-)?Depends|Recommends|Suggests|Enhances|Breaks|Conflicts"
    r"|Replaces):.*\n(?:[ \t].*\n)*",
    re.MULTILINE,
)
"""Fields of the newest version's record that may be wrong for the version that is installed."""
_NAME = re.compile(r"^Package: (?P<name>\S+)$", re.MULTILINE)
_VERSION = re.compile(r"^Version: .*$", re.MULTILINE)
_UBUNTU_ARCHIVE = re.compile(r"https?://(?:[\w.-]+\.)?(?:archive|security)\.ubuntu\.com/ubuntu\b")
_UBUNTU_PORTS = re.compile(r"https?://(?:[\w.-]+\.)?ports\.ubuntu\.com/ubuntu-ports\b")
_WITHOUT_HOOKS = (
    "#clear APT::Update::Pre-Invoke;\n#clear APT::Update::Post-Invoke;\n#clear APT::Update::Post-Invoke-Success;\n"
)
"""These hooks act on this machine: one of Ubuntu's records that its own package lists are current."""
_DEADLINE = 300.0
"""Timeout in seconds for one apt run; fetching the lists of a Debian release takes 2."""
_HINT = "the package must be in this machine's package sources: check `apt-get update` and `apt-cache policy`"


@dataclass(frozen=True, slots=True)
class Deb:
    """A package in one version, as apt names it."""

    name: str
    version: str
    arch: str

    @property
    def file_name(self) -> str:
        """The file name that `apt-get download` uses."""
        return f"{self.name}_{self.version.replace(':', '%3a')}_{self.arch}.deb"


@dataclass(frozen=True, slots=True)
class Apt:
    """apt with a private state under `home`, for hosts of one release (`suite`, e.g. `bookworm`) and architecture.

    `status` is a file like `/var/lib/dpkg/status` that lists the packages considered installed. `environment` sets the
    HTTP proxy, unless apt's own configuration has one. `repositories` are directories to use instead of this machine's
    package sources. Of these, only the distribution's are used, unless `third_party` is set.
    """

    home: Path
    suite: str
    arch: str
    status: Path
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    repositories: tuple[Path, ...] = ()
    third_party: bool = False

    def resolve(self, names: Sequence[str], installed: Mapping[str, str], status: str | None = None) -> list[Deb]:
        """Update the package lists, and return the packages required to install `names`, in installation order.

        `installed` maps the host's packages to their versions; `status`, its dpkg status, takes precedence.
        """
        self.refresh()
        self.status.write_text(self.dpkg_status(installed) if status is None else status, encoding="utf-8")
        output = self._run("apt-get", "install", "--simulate", "--yes", "--no-install-recommends", *names)
        return [Deb(match["name"], match["version"], match["arch"]) for match in _INSTALL.finditer(output)]

    def refresh(self, *options: str) -> None:
        """Update the package lists."""
        self.status.touch()
        for directory in ("lists/partial", "archives/partial"):
            (self.home / directory).mkdir(parents=True, exist_ok=True)
        self._write_sources()
        (self.home / "apt.conf").write_text(_WITHOUT_HOOKS)
        self._run("apt-get", "update", "-qq", "-c", str(self.home / "apt.conf"), *options)

    def download(self, debs: Sequence[Deb], target: Path) -> None:
        """Download the packages into `target`; apt verifies them against its signed lists."""
        wanted = [f"{deb.name}:{deb.arch}={deb.version}" for deb in debs]
        self._run("apt-get", "download", "-qq", *wanted, directory=target)

    def dpkg_status(self, versions: Mapping[str, str]) -> str:
        """Render a dpkg status file that lists the packages in `versions` (name to version) as installed.

        Dependency fields are omitted: installed packages have their dependencies, and the newest versions' may differ.
        """
        if not versions:
            return ""
        records = self._run("apt-cache", "show", "--no-all-versions", *sorted(versions))
        stanzas = [_UNKNOWN_FIELDS.sub("", record + "\n").strip() for record in records.split("\n\n")]
        return "".join(
            f"{_with_version(stanza, versions)}\nStatus: install ok installed\n\n" for stanza in stanzas if stanza
        )

    def _write_sources(self) -> None:
        """Write the source lists: the repositories, or this machine's sources adapted to the hosts' release."""
        parts = self.home / "sources.list.d"
        shutil.rmtree(parts, ignore_errors=True)
        parts.mkdir(parents=True)
        if self.repositories:
            (parts / "loaded.list").write_text("".join(map(sources_list_line, self.repositories)), encoding="utf-8")
            return
        own = "" if self.third_party else distribution_sources(self.suite, self.arch)
        for name, text in ({"distribution.sources": own} if own else all_sources(self.suite)).items():
            (parts / name).write_text(for_architecture(text, self.arch), encoding="utf-8")

    @property
    def options(self) -> list[str]:
        """The arguments that give apt-get and apt-cache this private state."""
        overrides = {
            "Dir::State": self.home,
            "Dir::State::lists": self.home / "lists",
            "Dir::State::status": self.status,
            "Dir::Cache": self.home,
            "Dir::Cache::archives": self.home / "archives",
            "Dir::Etc::sourcelist": "/dev/null",
            "Dir::Etc::sourceparts": self.home / "sources.list.d",
            "APT::Architecture": self.arch,
            "APT::Architectures::": self.arch,
            "APT::Sandbox::User": "root",
            "Acquire::Languages": "none",
            "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled": "false",
            "Debug::NoLocking": "true",
        }
        return [word for key, value in overrides.items() for word in ("-o", f"{key}={value}")]

    def _run(self, program: str, *argv: str, directory: Path | None = None) -> str:
        if shutil.which(program) is None:
            raise ArtifactError(
                f"this machine has no {program}, which downloads packages for hosts that cannot reach a repository",
                hint="run kbootstrap on Debian or Ubuntu, or give the hosts access to package and image sources",
            )
        environment = {**os.environ, **self.environment, "LC_ALL": "C", "DEBIAN_FRONTEND": "noninteractive"}
        return run_tool(
            [program, *self.options, *argv],
            directory or self.home,
            environment,
            _DEADLINE,
            subject=f"packages for {self.suite} ({self.arch})",
            action=program,
            hint=_HINT,
            errors_on_stdout="--simulate" in argv,  # the unmet dependencies
        )


def for_architecture(sources: str, arch: str) -> str:
    """Adapt this machine's package sources to other hosts' architecture: Ubuntu has separate servers for arm64."""
    if arch == local_platform()[1]:
        return sources
    if arch == Architecture.AMD64:
        return _UBUNTU_PORTS.sub("http://archive.ubuntu.com/ubuntu", sources)
    return _UBUNTU_ARCHIVE.sub("http://ports.ubuntu.com/ubuntu-ports", sources)


def _with_version(stanza: str, versions: Mapping[str, str]) -> str:
    """Return a package's apt record with its Version field set to the installed version from `versions`."""
    name = _NAME.search(stanza)
    return _VERSION.sub(f"Version: {versions[name['name']]}", stanza) if name and name["name"] in versions else stanza
