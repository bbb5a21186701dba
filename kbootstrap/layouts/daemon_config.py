"""How another tool starts a control-plane daemon. It is read from files, so the daemon need not run."""

import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from string import Template

from kbootstrap.facts.fact import CommandFact
from kbootstrap.layouts.kubeadm import MANIFESTS, find_manifest
from kbootstrap.layouts.setup import Flags, Setup
from kbootstrap.shell import Script, sh


@dataclass(frozen=True, slots=True)
class DaemonConfig:
    """A daemon's static pod or systemd unit."""

    flags: Flags
    """Including those that etcd takes from its environment."""
    version: str = ""
    """Empty if neither the image's tag nor the binary tells."""
    user: str = "root"
    paths: Mapping[str, PurePosixPath] = field(default_factory=dict)
    """The host's path for each flag that names a file or directory of the host."""
    copies: tuple[str, ...] = ()
    """Other files that define the same static pod. The kubelet also reads one named etcd.yaml.bak."""

    @property
    def data_directory(self) -> PurePosixPath | None:
        """The host's directory with all of etcd's data; None if there is none, or a shell would interpret its name."""
        path = self.paths.get("data-dir")
        return path if "wal-dir" not in self.flags and shlex.quote(str(path)) == str(path) else None


@dataclass(frozen=True, slots=True)
class ConfiguredDaemon(CommandFact[DaemonConfig | None]):
    """The configuration of a daemon, even one that kbootstrap has stopped; None if it is missing or malformed."""

    name: str

    @property
    def command(self) -> Script:
        show = sh(t"systemctl show --value {self.name}.service --property")
        return sh(t"""{find_manifest(self.name)}\
grep -lE 'name"?: "?{self.name}([^a-z0-9-]|$)' {MANIFESTS}/* | grep -vxF "$manifest"; printf '\\000'
if cat "$manifest" || cat "$parked"; then exit; fi
for name in ExecStart User Environment; do printf '\\000'; {show}=$name; done
for file in $({show}=EnvironmentFiles | cut -d' ' -f1); do cat "$file"; echo; done; printf '\\000'
binary=$({show}=ExecStart | sed -n 's/^{{ path=\\([^ ]*{self.name}\\) .*/\\1/p')
! head -c 4 "$binary" | grep -q ELF || "$binary" --version # a script may start a container""")

    def value(self, output: bytes) -> DaemonConfig | None:
        with suppress(AttributeError, LookupError, TypeError, ValueError):
            copies, manifest, *unit = output.decode(errors="replace").split("\0")
            return _of_unit(self.name, *unit) if unit else _of_pod(self.name, manifest, tuple(copies.splitlines()))
        return None


def _of_pod(name: str, manifest: str, copies: tuple[str, ...]) -> DaemonConfig:
    file = f"pod/{name}.yaml"
    container = Setup({file: manifest}).container(name)
    variables = {entry["name"]: entry.get("value", "") for entry in container.get("env") or ()}
    setup = Setup({file: manifest, **_environment(variables)})
    security = (setup.document(file)["spec"].get("securityContext") or {}) | (container.get("securityContext") or {})
    mounted = {flag: setup.mounted_path(name, value) for flag, value in setup.flags(name).items() if value[:1] == "/"}
    return DaemonConfig(
        flags=setup.flags(name),
        version=_version(container["image"].rpartition("/")[2]),
        user=str(security.get("runAsUser") or "root"),
        paths={flag: path for flag, path in mounted.items() if path and path.is_absolute()},
        copies=copies,
    )


def _of_unit(name: str, start: str, user: str, environment: str, version: str) -> DaemonConfig:
    variables = dict(word.partition("=")[::2] for word in shlex.split(environment, comments=True))
    command = Template(start.split("argv[]=")[1].partition(" ; ")[0]).safe_substitute(variables)
    flags = Setup({name: "\0".join(command.split()), **_environment(variables)}).flags(name)
    paths = {flag: PurePosixPath(value) for flag, value in flags.items() if value.startswith("/")}
    return DaemonConfig(flags, _version(version), user.strip() or "root", paths)


def _environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the section of a Setup that has etcd's variables."""
    return {
        "etcd-environment": "\0".join(f"{key}={value}" for key, value in variables.items() if key.startswith("ETCD_"))
    }


def _version(text: str) -> str:
    return match[0] if (match := re.search(r"\d+\.\d+\.\d+", text)) else ""
