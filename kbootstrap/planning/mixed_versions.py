"""The versions for which every command but `upgrade` plans: only `upgrade` changes the version of Kubernetes.

While an upgrade is unfinished, or has left hosts behind, each installed component keeps its version.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import chain

from kbootstrap.components import binaries
from kbootstrap.components.etcd.unknown_hosts import api_nodes
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy import skew
from kbootstrap.model.versions import Version
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.versions import installed_versions, kubelet_versions, require_etcd_upgrade_path
from kbootstrap.records.admission import REPAIRS
from kbootstrap.records.request import Kind
from kbootstrap.records.unfinished import unfinished_operations
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_KUBERNETES = (*skew.VERSIONED_COMPONENTS, binaries.KUBECTL.component)

_ANY_VERSION = frozenset({Kind.UPGRADE, *REPAIRS} - {Kind.UP})
"""During these, no host may have the inventory's version: a repair may have wiped the last one that had it."""


def keep_versions(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    facts: Mapping[str, Facts],
    emit: Sink,
    *,
    fresh: Collection[str] = (),
    repairs: bool = False,
) -> Cluster:
    """Return the cluster with the versions to plan for. The `fresh` hosts get those of a new host, whatever they have.

    Raises PreflightFailed if no host has the inventory's version. A run that `repairs` accepts a newer one, since
    the upgrade to it may need that repair.
    """
    installed = installed_versions(facts)
    in_use = {version for name in installed.keys() - {*fresh} for version in installed[name].values()}
    unfinished = {operation.kind for operation in unfinished_operations(facts)}
    if not in_use or (in_use == {cluster.kubernetes} and Kind.UPGRADE not in unfinished):
        require_etcd_upgrade_path(Version.parse(release_of(cluster).etcd), facts, cluster.away_members)
        return cluster
    reported = kubelet_versions(api_nodes(cluster, facts))
    absent = {node.name: reported[node.name] for node in cluster.nodes if node.name in reported.keys() - facts.keys()}
    known = {*absent.values(), *(version for parts in installed.values() for version in parts.values())}
    known |= {reported[name] for name in fresh if name in reported}
    if unfinished.isdisjoint(_ANY_VERSION) and not (repairs and cluster.kubernetes > max(known)):
        require_version_in_use(cluster.kubernetes, known)
    kept = "all components keep their versions until `kbootstrap upgrade` has finished"
    emit(Note(f"{_difference(cluster.kubernetes, known)}: {kept}", level="warning"))
    staying = {name: connections[name] for name in facts if name not in fresh}
    return with_versions(cluster, on_all(staying, lambda _name, host: _linked_versions(cluster, host)), absent)


def require_version_in_use(wanted: Version, in_use: Collection[Version]) -> None:
    """Raise PreflightFailed unless the inventory's version of Kubernetes is in use. It never advises a downgrade."""
    if wanted in in_use:
        return
    message, newest = f"{_difference(wanted, in_use)}", max(in_use)
    if wanted < newest:
        hint = Advice(f"set `kubernetes: {newest}` in the inventory, as {{}} does", f"upgrade --to {newest}")
        raise PreflightFailed(message, hint=hint, code="version-older")
    text = "{} changes the version; to keep the installed one, correct `kubernetes` in the inventory"
    raise PreflightFailed(message, hint=Advice(text, f"upgrade --to {wanted}"), code="version-newer")


def with_versions(cluster: Cluster, linked: skew.Installed, absent: Mapping[str, Version]) -> Cluster:
    """Return the cluster in which each host keeps its `linked` versions, and gets the control plane's oldest otherwise.

    `absent` has the kubelets of the nodes that were not read. An apiserver beside one of them may be just as old.
    """
    servers = [parts for name, parts in linked.items() if not cluster.host(name).is_only_worker]
    oldest = {name: min(parts[name] for parts in servers if name in parts) for name in {*chain(*servers)}}
    others = [version for parts in linked.values() for name, version in parts.items() if name in _KUBERNETES]
    kubernetes = oldest.get(skew.APISERVER) or max([cluster.kubernetes, *others])
    unread = [absent[host.name] for host in cluster.control_planes if host.name in absent.keys() - cluster.away]
    client = min(
        [kubernetes, *(version for version in unread if kubernetes.minor - version.minor == skew.MAX_APISERVER_SKEW)]
    )
    new = {**oldest, **dict.fromkeys(_KUBERNETES, client), skew.APISERVER: kubernetes}
    versions = {host.name: {**new, **linked.get(host.name, {})} for host in cluster.hosts}
    return replace(cluster, kubernetes=kubernetes, kept_versions=versions)


def _linked_versions(cluster: Cluster, host: Connection) -> dict[str, Version]:
    """Return the version of each component on the host that an upgrade switches."""
    switched = (binaries.ETCD, *binaries.CONTROL_PLANE, *binaries.of_nodes(cluster))
    links = {group.component: PathState(group.current) for group in switched}
    facts, versions = read_facts(host, [*links.values()]), {}
    for component, link in links.items():
        with suppress(ValueError):  # it is not installed
            versions[component] = Version.parse(facts[link].target)
    return versions


def _difference(wanted: Version, in_use: Collection[Version]) -> str:
    return f"the inventory says Kubernetes {wanted}, and hosts use {', '.join(map(str, sorted(in_use)))}"
