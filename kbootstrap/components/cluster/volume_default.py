"""Volume backups as a default. They give nodes a target's account, so only a new cluster gets them unasked."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from kbootstrap.components.node.markers import VOLUME_BACKUPS, markers_of
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.pki import ClusterRemnants
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster, Host


def facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `objection` needs from a host."""
    is_asked = cluster.settings.backup.is_default("volumes") and (host.is_control_plane or host.is_etcd)
    return (PathState(VOLUME_BACKUPS.path), ClusterRemnants()) if is_asked else ()


def objection(cluster: Cluster, by_host: Mapping[str, Facts]) -> str:
    """Say why the backups are withheld; empty if the inventory has decided, or the cluster is new or has them."""
    if not cluster.settings.backup.is_default("volumes") or _is_new(by_host):
        return ""
    if VOLUME_BACKUPS in markers_of(cluster, by_host):
        return ""
    return f"backups of volumes, since {_consequence(cluster)}. Set `backup.volumes` to true or false"


def announcement(cluster: Cluster, by_host: Mapping[str, Facts]) -> str:
    """Say what the default means for a new cluster; empty if it does not apply."""
    if not (cluster.settings.backup.is_default("volumes") and _is_new(by_host)):
        return ""
    return f"volumes are backed up too, so {_consequence(cluster)}. `backup.volumes: false` turns that off"


def decline(cluster: Cluster) -> Cluster:
    """Return the cluster without volume backups, unless its inventory asks for them."""
    backup = cluster.settings.backup
    if not backup.is_default("volumes"):
        return cluster
    settings = cluster.settings.model_copy(update={"backup": backup.model_copy(update={"volumes": False})})
    return replace(cluster, settings=settings)


def _is_new(by_host: Mapping[str, Facts]) -> bool:
    return not any(of_host.get(ClusterRemnants(), ()) for of_host in by_host.values())


def _consequence(cluster: Cluster) -> str:
    targets = cluster.settings.backup.for_volumes().targets
    text = f"the nodes get the account of the target {', '.join(targets)}"
    is_restricted = all(target.volume_account for target in targets.values())
    return text if is_restricted else f"{text} (`volume_account` gives them a restricted one)"
