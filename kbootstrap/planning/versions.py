"""The Kubernetes versions on the hosts and the upgrade path to another. Pure logic without side effects."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from kbootstrap.components.binaries import OPT
from kbootstrap.engine.journal import JournalEntry
from kbootstrap.engine.plan import Task
from kbootstrap.errors import Advice, InvalidInput, PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import Maintenance
from kbootstrap.facts.installed.versions import VersionsInUse
from kbootstrap.facts.kubernetes.nodes import NodeState
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy import skew
from kbootstrap.model.policy.etcd_versions import patch_before_upgrade
from kbootstrap.model.versions import Version

VERSIONS = VersionsInUse(str(OPT), skew.VERSIONED_COMPONENTS)
"""The Kubernetes versions in use, read from every host."""

ETCD_VERSION = VersionsInUse(str(OPT), ("etcd",))
"""The etcd version in use, read from every etcd host."""

_COMMAND = re.compile(r"upgrade (\d+\.\d+\.\d+) -> (\d+\.\d+\.\d+)")


def installed_versions(facts: Mapping[str, Facts]) -> skew.Installed:
    """Return, by host and component, the Kubernetes version that the component's `current` link points to."""
    return {host: {part: version.linked for part, version in facts[VERSIONS].items()} for host, facts in facts.items()}


def kubelet_versions(nodes: Iterable[NodeState]) -> dict[str, Version]:
    """Return the version that each node's kubelet last reported."""
    versions = {}
    for node in nodes:
        with suppress(ValueError):  # it has not reported yet, or is not one of kbootstrap's
            versions[node.name] = Version.parse(node.version)
    return versions


def absent_versions(
    cluster: Cluster, kubelets: Mapping[str, Version], maintenance: Mapping[str, Maintenance]
) -> skew.Installed:
    """Return what nodes that cannot be read run when they return, judging by their kubelets' last reported versions.

    The control plane of a drained host does not count: it stays disabled until `node resume` has upgraded it.
    """

    def components(name: str) -> tuple[str, ...]:
        is_disabled = name in maintenance and not maintenance[name].resuming
        is_serving = cluster.host(name).is_control_plane and not is_disabled
        return skew.VERSIONED_COMPONENTS if is_serving else skew.NODE_COMPONENTS

    return {name: dict.fromkeys(components(name), version) for name, version in kubelets.items()}


@dataclass(frozen=True, slots=True)
class UpgradePath:
    """An upgrade or downgrade. In a cluster with mixed versions, `origin` is the version being replaced."""

    origin: Version
    target: Version

    @classmethod
    def parse(cls, command: str) -> UpgradePath | None:
        """Return the path of a command in the journals; None if that is no upgrade."""
        match = _COMMAND.fullmatch(command)
        return cls(*map(Version.parse, match.groups())) if match else None

    @property
    def command(self) -> str:
        """The upgrade's command line as recorded in the hosts' run journals, where `upgrade --rollback` parses it."""
        return f"upgrade {self.origin} -> {self.target}"

    @property
    def is_downgrade(self) -> bool:
        return self.target < self.origin

    @property
    def playbook(self) -> str:
        """The name of the built-in playbook to run: `upgrade` or `downgrade`."""
        return "downgrade" if self.is_downgrade else "upgrade"


def upgrade_path(versions: skew.Installed, target: Version, known: Collection[Version]) -> UpgradePath:
    """Return the upgrade or downgrade from the installed Kubernetes versions. Raises InvalidInput if not allowed."""
    low, high = skew.oldest(versions), skew.newest(versions)
    if low is None or high is None:
        raise InvalidInput("Kubernetes is not installed on these hosts", hint=Advice("{} installs it", "up"))
    # A minor version is rolled back as a whole, whatever its patches: no component may be newer than an apiserver.
    origin = high if target <= low or target.minor < high.minor else low
    if high == target and skew.control_plane_versions(versions) == {target}:
        return UpgradePath(origin, target)  # only nodes catch up, and they may skip minor versions
    for end in (low, high):
        reason = skew.upgrade_error(end, target, known)
        if reason is not None:
            raise InvalidInput(f"the cluster cannot go to Kubernetes {target}: {reason}")
    if not low <= target <= high and low.series != high.series:
        raise InvalidInput(
            f"an upgrade is in progress: some components run {low}, others {high}",
            hint=Advice("first finish it with {}, or roll back with {}", f"upgrade --to {high}", f"upgrade --to {low}"),
        )
    return UpgradePath(origin, target)


def previous_version(versions: skew.Installed, entries: Iterable[JournalEntry]) -> Version:
    """Return the Kubernetes version before the last upgrade in the hosts' journals. Raises InvalidInput without one.

    Rollbacks, and runs that only finished an interrupted upgrade or let a host catch up, are ignored.
    """
    current = skew.newest(versions)
    origins: list[Version] = []
    for entry in sorted(entries, key=lambda entry: entry.at, reverse=True):
        if (path := UpgradePath.parse(entry.command)) is None:
            continue
        origin, target = path.origin, path.target
        if origin < target == current:
            origins.append(origin)
        elif origins and target != current:
            break
    if origins:
        return max(origins)
    raise InvalidInput(
        f"the hosts' journals record no upgrade to {current} from an earlier version",
        hint="specify the version: `upgrade --to`",
    )


def require_etcd_upgrade_path(wanted: Version, facts: Mapping[str, Facts], away: Sequence[str] = ()) -> None:
    """Raise PreflightFailed if etcd would move up or down by more than one minor version, or up from an early patch.

    Its minor version cannot change at all while members are `away`: they would hold back the cluster's version, and
    could not read its data after a downgrade. Source: etcd's documentation, "Upgrading" and "Downgrading".
    """
    versions = {
        host: facts[ETCD_VERSION]["etcd"].linked for host, facts in facts.items() if "etcd" in facts[ETCD_VERSION]
    }
    wrong = {
        host: version
        for host, version in versions.items()
        if wanted.major != version.major or abs(wanted.minor - version.minor) > 1
    }
    if wrong:
        where = ", ".join(f"{host} {version}" for host, version in wrong.items())
        raise PreflightFailed(
            f"etcd cannot go to {wanted} in one step ({where})",
            hint="etcd moves one minor version at a time: set the next one in `artifacts.versions` first",
        )
    early = {
        host: old for host, old in versions.items() if old.minor < wanted.minor and old < patch_before_upgrade(old)
    }
    if early and all(version.minor < wanted.minor for version in versions.values()):  # otherwise it is under way
        needed = patch_before_upgrade(min(early.values()))
        raise PreflightFailed(
            f"etcd needs at least {needed} on every member before it can go to {wanted.series}"
            f" ({', '.join(f'{host} {version}' for host, version in early.items())})",
            hint=f"first set `artifacts: {{versions: {{etcd: {needed}}}}}`, or a later patch, and try again",
        )
    if away and (others := [version for version in versions.values() if version.series != wanted.series]):
        raise PreflightFailed(
            f"etcd cannot go from {others[0]} to {wanted} without {', '.join(away)}",
            hint=f"until all members are back, set `artifacts: {{versions: {{etcd: {others[0]}}}}}`",
        )


@dataclass(frozen=True, slots=True)
class Stage:
    """One step of a rollout: its phase, hosts and components, and the resulting version skew."""

    phase: str
    hosts: tuple[str, ...]
    parts: tuple[str, ...]
    installed: skew.Installed
    violations: tuple[str, ...]


def rollout_stages(versions: skew.Installed, batches: Iterable[tuple[Task, ...]], target: Version) -> list[Stage]:
    """Return a Stage, with the resulting Kubernetes versions, for each batch that switches a component's version."""
    stages = []
    for batch in batches:
        moves = {task.host: parts for task in batch if (parts := _switched_components(task))}
        if not moves:
            continue
        for host, parts in moves.items():
            versions = skew.with_version(versions, [host], parts, target)
        parts = tuple(part for part in skew.VERSIONED_COMPONENTS if any(part in moved for moved in moves.values()))
        stages.append(Stage(batch[0].phase, tuple(moves), parts, versions, tuple(skew.violations(versions))))
    return stages


def _switched_components(task: Task) -> tuple[str, ...]:
    """Return the Kubernetes components whose version the task switches, by changing their `current` symlink."""
    paths = {path for change in task.changes for path in change.paths}
    return tuple(part for part in skew.VERSIONED_COMPONENTS if OPT / part / "current" in paths)
