"""Operating-system packages, from the host's own sources or from the depot."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.packages import InstalledPackages
from kbootstrap.steps.apt import install
from kbootstrap.steps.step import Change, Paths, fingerprint, quote

FOLDER = "/var/cache/kbootstrap/packages"
INSTALLED = "/var/log/kbootstrap/packages"
"""On the host: the names of all packages that this step has installed, a line for each. Beside the journal, which
stays when everything else is taken off."""

_NO_SOURCES = ("-o Dir::Etc::SourceList=/dev/null", "-o Dir::Etc::SourceParts=/dev/null")
_UNSAFE = "-o DPkg::Options::=--force-unsafe-io"
"""One sync at the end, instead of one after every file."""


@dataclass(frozen=True, slots=True)
class Packages:
    """Packages that must be installed; `debs` come from the depot in place of the host's own sources.

    `services` are units that a package brings, by its name. Debian starts and enables a service as soon as its
    package is installed; where it is this step that installs it, these stay off. One that was there before is left
    as it is: it is somebody's.
    """

    names: tuple[str, ...]
    debs: tuple[Artifact, ...] | None = None
    services: Mapping[str, str] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    """Of apt, which takes `http_proxy` and the like from there where the host's own configuration has no proxy."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (InstalledPackages(),)

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        installed = seen[InstalledPackages()]
        missing = tuple(name for name in self.names if name not in installed)
        if not missing:
            return None
        coming = dict.fromkeys((*missing, *(deb.ref.name for deb in self.debs or () if deb.ref.name not in installed)))
        return Change(
            title=f"install {' '.join(missing)}",
            script=_exported(self.environment)
            + _noted(coming)
            + self._without_services(
                missing, install(missing) if self.debs is None else self._from_depot(missing, self.debs)
            ),
            fingerprint=fingerprint("packages", *missing),
            deliveries=tuple(deb.sha256 for deb in self.debs or ()),
        )

    def _without_services(self, missing: Sequence[str], installation: str) -> str:
        """systemd forgets a mask of this kind with the next boot, so a host that loses power keeps none."""
        units = " ".join(quote(unit) for name, unit in self.services.items() if name in missing)
        if not units:
            return installation
        return (
            f"off() {{ {switch_off(units)}; }}\ntrap off EXIT; trap 'exit 1' HUP INT TERM\n"
            f"systemctl mask --no-reload --runtime --quiet {units}\n{installation}"
        )

    def _from_depot(self, missing: Sequence[str], debs: Sequence[Artifact]) -> str:
        lines = [f"rm -rf {FOLDER}; mkdir -p {FOLDER}; cd {FOLDER}"]
        if debs:
            lines.append(f"fetch {' '.join(f'{deb.sha256} {quote(deb.path.name)}.deb' for deb in debs)}")
        lines += [
            install(missing, "./*.deb", (*_NO_SOURCES, _UNSAFE)),
            f"cd /; rm -rf {FOLDER}; sync --file-system /usr",
        ]
        return "\n".join(lines)


def _exported(environment: Mapping[str, str]) -> str:
    return "".join(f"export {name}={quote(value)}\n" for name, value in environment.items())


def switch_off(units: str) -> str:
    """Shell that leaves units of packages as if their administrator had disabled them.

    Offline, as update-rc.d would make systemd read all units again, twice for each init script.
    """
    return (
        f"systemctl unmask --no-reload --runtime --quiet {units}; systemctl unmask --no-reload --quiet {units}; "
        f"{{ SYSTEMD_OFFLINE=1 systemctl disable --quiet {units} && systemctl stop {units}; }} 2>/dev/null || true; "
        "systemctl daemon-reload"
    )


def _noted(names: Iterable[str]) -> str:
    """Before they are there: a run that dies half-way must not forget them."""
    return f"mkdir -p {INSTALLED.rpartition('/')[0]}\nprintf '%s\\n' {' '.join(map(quote, names))} >>{INSTALLED}\n"
