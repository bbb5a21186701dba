"""The enforcement of NetworkPolicies as a default. A policy that never applied may cut off a running application."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from kbootstrap.components.node.markers import POLICIES, markers_of
from kbootstrap.components.node.network_policies import UNIT_FILE
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.policies import Policies, PolicyState
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import (
    NETWORK_POLICIES,
    Addons,
    has_kube_router,
    implies_kube_router,
    with_addon,
    without_addon,
)

KEY = f"addons.{NETWORK_POLICIES}"


def facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that the functions here need from a host; none if the inventory says yes."""
    addons = cluster.settings.addons
    if cluster.settings.managed_by or (has_kube_router(addons) and not implies_kube_router(addons)):
        return ()
    return (
        *((PathState(POLICIES.path),) if host.is_control_plane or host.is_etcd else ()),
        *((PolicyState(),) if host.is_control_plane else ()),
        *((UNIT_FILE,) if host.is_node else ()),
    )


def policies_in(by_host: Mapping[str, Facts]) -> Policies | None:
    """Return the cluster's policies; None if no host could list them."""
    return next(filter(None, (of_host.get(PolicyState(), None) for of_host in by_host.values())), None)


def policy_names(by_host: Mapping[str, Facts]) -> tuple[str, ...]:
    """Return the policies that are known to exist."""
    policies = policies_in(by_host)
    return policies.names if policies else ()


def is_installed(by_host: Mapping[str, Facts]) -> bool:
    """Whether a node has kube-router's unit."""
    return any(of_host.get(UNIT_FILE, ABSENT).exists for of_host in by_host.values())


def was_enforcing(cluster: Cluster, by_host: Mapping[str, Facts]) -> bool:
    """Whether the hosts or the API record that kube-router enforces the cluster's policies."""
    policies = policies_in(by_host)
    return bool(markers_of(cluster, by_host, (POLICIES,)) or (policies and policies.were_enforced))


def is_pending(cluster: Cluster, by_host: Mapping[str, Facts]) -> bool:
    """Whether enforcement is only a default, which the cluster does not have yet.

    After a restore, the nodes may have kube-router although the backup's cluster had not. It stays if it cuts nothing.
    """
    if not implies_kube_router(cluster.settings.addons) or was_enforcing(cluster, by_host):
        return False
    return bool(policy_names(by_host)) or not is_installed(by_host)


def objection(cluster: Cluster, by_host: Mapping[str, Facts]) -> str:
    """Say why the default is withheld; empty if the cluster has no policy that was never enforced."""
    if not (is_pending(cluster, by_host) and (names := policy_names(by_host))):
        return ""
    return (
        f"the enforcement of NetworkPolicies, since these have never applied and may cut off an application:"
        f" {named(names)}. Review them (kubectl get networkpolicies -A), then set `{KEY}` to true or false"
    )


def accept(cluster: Cluster) -> Cluster:
    """Return the cluster as if its inventory said yes."""
    return _with(cluster, with_addon(without_addon(cluster.settings.addons, NETWORK_POLICIES), NETWORK_POLICIES))


def decline(cluster: Cluster) -> Cluster:
    """Return the cluster without kube-router, unless its inventory asks for it."""
    addons = cluster.settings.addons
    return _with(cluster, without_addon(addons, NETWORK_POLICIES)) if implies_kube_router(addons) else cluster


def as_installed(cluster: Cluster, by_host: Mapping[str, Facts]) -> Cluster:
    """Return the cluster as if its inventory said whether the nodes have kube-router, if that is only a default."""
    if not (implies_kube_router(cluster.settings.addons) and any(UNIT_FILE in one for one in by_host.values())):
        return cluster
    return accept(cluster) if is_installed(by_host) else decline(cluster)


def _with(cluster: Cluster, addons: Addons) -> Cluster:
    return replace(cluster, settings=cluster.settings.model_copy(update={"addons": addons}))
