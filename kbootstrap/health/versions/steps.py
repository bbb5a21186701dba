"""The steps from a cluster's versions to the newest ones.

`up` and `upgrade` apply all of the inventory's versions at once. So the edits come in rounds, each complete before the
command that applies it, and Kubernetes comes last: an upgrade would otherwise apply a pin that is missing or stale.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import zip_longest
from typing import NamedTuple

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.errors import Advice
from kbootstrap.health.versions.components import VersionedComponent
from kbootstrap.health.versions.published import NewestPatch
from kbootstrap.health.versions.support import upgrade_advice
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.etcd_versions import patch_before_upgrade
from kbootstrap.model.versions import Version

KUBERNETES = "kubernetes"


class UpgradeStep(NamedTuple):
    """What to do next, and the components that it is for."""

    components: Sequence[str]
    advice: Advice


@dataclass(frozen=True, slots=True)
class Target:
    """The version that a component should have. `known` exists, whatever the sources say."""

    component: VersionedComponent
    installed: Sequence[Version]
    """Oldest first; empty if that is unknown."""
    known: Version
    newest: NewestPatch

    @property
    def version(self) -> Version:
        return max(self.known, self.newest.version or self.known)

    @property
    def oldest(self) -> Version:
        """The oldest installed version, or else the inventory's."""
        return min(self.installed, default=self.component.wanted)


def own_steps(
    cluster: Cluster, kubernetes: Sequence[Target], others: Sequence[Target], arch: str
) -> Iterator[UpgradeStep]:
    """Yield the steps for one of kbootstrap's clusters. `kubernetes` has a target for each minor release on the way."""
    running = kubernetes[0].installed or [cluster.kubernetes]
    upgrades = [one for one in kubernetes if one.version > running[-1]]
    edits = {one.component.name: [*one.component.edits(one.oldest, one.version)] for one in others if _is_known(one)}
    rounds = [
        [(name, edit) for name, edit in zip(edits, each, strict=True) if edit is not None]
        for each in zip_longest(*edits.values())
    ]
    yield from _mirror_steps(cluster, [*(one for one in others if one.oldest < one.version), *upgrades], arch)
    is_mixed = len(running) > 1
    if not is_mixed and cluster.kubernetes != running[0] and (rounds or not upgrades):
        yield UpgradeStep([KUBERNETES], Advice(f"set `kubernetes: {running[0]}` under `cluster`: it runs that version"))
    for number, edited in enumerate(rounds or [[]] * is_mixed):
        yield from (UpgradeStep([name], Advice(edit)) for name, edit in edited if edit)
        if is_mixed and number == 0:  # until then, `up` keeps every version
            yield UpgradeStep([KUBERNETES, *dict(edited)], upgrade_advice(cluster, running[-1]))
        else:
            yield UpgradeStep([*dict(edited)], Advice("run {}", "up"))
    yield from (UpgradeStep([KUBERNETES], upgrade_advice(cluster, one.version)) for one in upgrades)


def foreign_steps(cluster: Cluster, kubernetes: Sequence[Target], others: Sequence[Target]) -> Iterator[UpgradeStep]:
    """Yield the steps for a cluster that another tool manages."""
    for one in (one for one in others if one.installed):
        name = one.component.name
        if name == "etcd" and one.oldest < (needed := patch_before_upgrade(one.oldest)):
            advice = f"upgrade to {max(needed, one.version)} first: its next minor release needs at least {needed}"
            yield UpgradeStep([name], Advice(advice))
        elif name != "etcd" and one.oldest < one.version:  # the tool upgrades etcd with Kubernetes
            yield UpgradeStep([name], Advice(f"upgrade to {one.version} with the hosts' packages"))
    running = kubernetes[0].installed or [cluster.kubernetes]
    at = running[0]
    for target in (one.version for one in kubernetes if one.version > running[0]):
        between: Iterator[Version | str] = (
            f"{at.major}.{minor}.x" for minor in range(max(at.minor, running[-1].minor) + 1, target.minor)
        )
        yield from (UpgradeStep([KUBERNETES], upgrade_advice(cluster, stop)) for stop in (*between, target))
        at = target


def _is_known(target: Target) -> bool:
    """Whether its version is known: the inventory does not have that of a local chart."""
    return bool(target.installed) or not target.component.is_local


def _mirror_steps(cluster: Cluster, targets: Sequence[Target], arch: str) -> Iterator[UpgradeStep]:
    """Yield a step for each version that the file mirror, by its own response, lacks."""
    for one in targets if cluster.settings.artifacts.mirror else ():
        name, project = one.component.name, load_catalogue().projects.get(one.component.name)
        if one.newest.is_certain and one.newest.version != one.version and project and project.download and project.go:
            what = "--kubernetes " if name == KUBERNETES else f"{next(iter(project.go.commands))}="
            command = f"artifacts addresses {what}{one.version}{'' if arch == 'amd64' else f' --arch {arch}'}"
            yield UpgradeStep([name], Advice("copy the files that {} lists to the mirror", command))
