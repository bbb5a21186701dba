"""Steps that install OS packages, from the host's repositories or from the artifact server, and their updates."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.distros.debian import DEBIAN, NO_SOURCES, install_script
from kbootstrap.distros.distro import LOCK_WAIT, Distro
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.updates import Update, Updates
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.step import Change, Paths, ServingStep, fingerprint

DIRECTORY = "/var/cache/kbootstrap/packages"
INSTALLED = "/var/log/kbootstrap/packages"
"""File on the host that lists the packages this step installed, one per line. It is next to the journal, which
survives a reset."""

UPDATE_SECONDS = 5
"""Extra time for the installation of each update."""

_REPOSITORY_HINT = (
    "check the names and the host's package sources (a host without any gets the inventory's `host.packages` from this"
    " machine)"
)

_UNSAFE = sh(t"-o DPkg::Options::=--force-unsafe-io")
"""Sync once at the end instead of after every file."""


@dataclass(frozen=True, slots=True)
class Packages:
    """Packages that must be installed. If `debs` is set, they come from the artifact server, not the repositories.

    `services` maps package names to their units. Debian starts and enables a service when its package is installed;
    if this step installs the package, the unit stays off. Units of packages that were already installed are left
    alone, since they may be in use.
    """

    names: tuple[str, ...]
    debs: tuple[Artifact, ...] | None = None
    services: Mapping[str, str] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The package manager uses `http_proxy` and similar variables if the host configures no proxy."""
    distro: Distro = field(default=DEBIAN, repr=False)

    def needs(self) -> Sequence[Fact[Any]]:
        return (InstalledPackages(),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        installed = facts[InstalledPackages()]
        missing = tuple(name for name in self.names if name not in installed)
        if not missing:
            return None
        dependencies = (deb.ref.name for deb in self.debs or () if deb.ref.name not in installed)
        names = [*dict.fromkeys((*missing, *dependencies))]
        # Record the packages first, so that an interrupted run does not lose them.
        record = sh(t"mkdir -p {INSTALLED.rpartition('/')[0]}\nprintf '%s\\n' {names} >>{INSTALLED}\n")
        if self.debs is None:
            installation = self.distro.install_script(missing)
        else:
            installation = self._from_artifact_server(missing, self.debs)
        change = Change(
            title=f"install {' '.join(missing)}",
            script=export_script(self.environment) + record + self._without_services(missing, installation),
            fingerprint=fingerprint("packages", *missing),
            artifact_digests=tuple(deb.sha256 for deb in self.debs or ()),
        )
        return replace(change, hint=_REPOSITORY_HINT) if self.debs is None else change

    def _without_services(self, missing: Sequence[str], installation: Script) -> Script:
        """Wrap the `installation` script to mask the `missing` packages' units. The masks do not survive a reboot."""
        units = [unit for name, unit in self.services.items() if name in missing]
        if not units:
            return installation
        return sh(
            t"off() {{ {disable_units(units)}; }}\ntrap off EXIT; trap 'exit 1' HUP INT TERM\n"
            t"systemctl mask --no-reload --runtime --quiet {units}\n{installation}"
        )

    def _from_artifact_server(self, missing: Sequence[str], debs: Sequence[Artifact]) -> Script:
        lines = [sh(t"rm -rf {DIRECTORY}; mkdir -p {DIRECTORY}; cd {DIRECTORY}")]
        if debs:
            lines.append(sh(t"fetch {joined((sh(t'{deb.sha256} {deb.path.name}.deb') for deb in debs), ' ')}"))
        lines.append(install_script(missing, sh(t"./*.deb"), (*NO_SOURCES, _UNSAFE)))
        lines.append(sh(t"cd /; rm -rf {DIRECTORY}; sync --file-system /usr"))
        return joined(lines)


@dataclass(frozen=True, slots=True)
class InstallModules:
    """Runs a distribution's `script` that installs kernel modules, if the running kernel lacks one of `names`."""

    names: tuple[str, ...]
    script: Script
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def _present(self) -> Succeeds:
        return Succeeds(sh(t"systemd-detect-virt --quiet --container || modprobe --dry-run --all {self.names}"))

    def needs(self) -> Sequence[Fact[Any]]:
        return (self._present,)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if facts[self._present]:
            return None
        script = export_script(self.environment) + self.script
        return Change("install the kernel's extra modules", script, fingerprint("modules"), extra_seconds=LOCK_WAIT)


@dataclass(frozen=True, slots=True)
class InstallUpdates(ServingStep):
    """Installs updates whose files are on the host already."""

    updates: Updates
    distro: Distro = field(default=DEBIAN, repr=False)

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def serves(self, facts: Facts) -> bool:
        """Return True: any package may restart a service, or the network."""
        return True

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if not self.updates.is_due:
            return None
        packages = self.updates.packages
        return Change(
            title="install updates" if packages else "complete the interrupted installation of packages",
            script=self.distro.install_updates_script(self.updates),
            fingerprint=fingerprint("updates", *packages),
            diff="\n".join(map(_describe, packages)),
            disrupts=True,
            extra_seconds=2 * LOCK_WAIT + UPDATE_SECONDS * len(packages),
        )


def export_script(environment: Mapping[str, str]) -> Script:
    """Return shell code that exports variables, such as `http_proxy`."""
    return joined((sh(t"export {name}={value}\n") for name, value in environment.items()), "")


def _describe(update: Update) -> str:
    return f"{update.name} {update.installed or '(new)'} -> {update.version}{' (security)' if update.security else ''}"


def disable_units(units: Sequence[str]) -> Script:
    """Return shell code that leaves the units of packages stopped and disabled, as an administrator would.

    It disables them offline, because update-rc.d would otherwise reload systemd twice per init script.
    """
    return sh(
        t"systemctl unmask --no-reload --runtime --quiet {units}; systemctl unmask --no-reload --quiet {units}; "
        t"{{ SYSTEMD_OFFLINE=1 systemctl disable --quiet {units} && systemctl stop {units}; }} 2>/dev/null || true; "
        t"systemctl daemon-reload"
    )
