"""Changes of the pod CIDR and of the CNI. Pods can move only from flannel, and cannot move back."""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.components.control_plane.kube_controller_manager import ALLOCATE_CIDRS_FLAG, FLAGS
from kbootstrap.components.etcd.unknown_hosts import api_nodes
from kbootstrap.components.node import cilium, flannel
from kbootstrap.components.node.cni_migration import HAS_OTHER_CNI, USES_FLANNEL, USES_OTHER_CNI
from kbootstrap.components.node.pod_network import RECORD
from kbootstrap.components.service import unit_path
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.guards.registration import REREGISTERED
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.model.values.families import comma_list

FLANNEL = UnitFlags(unit_path(flannel.UNIT))
RECORDED = PathState(RECORD)
NEW_CLUSTER_HINT = "to change it, create a new cluster and move the applications there"
_FORMER_CNI_HINT = "add `former_cni: flannel` under `network`: `up` moves the pods node by node"
_RESTORE_HINT = f"restore the previous `cni`; {NEW_CLUSTER_HINT}"

FAMILIES_HINT = f"a cluster keeps the IP families and dual-stack CIDRs that it was created with; {NEW_CLUSTER_HINT}"
_MIGRATE_HINT = (
    "add `former_pods: [{was}]` under `network`: `up` then drains each node and gives it a subnet of the new CIDR"
)
_OVERRIDE_HINT = "the CIDR is set in `kube_controller_manager.extra_args`; `network.pods` can only change without that"
_KEEP_HINT = "keep the CIDR that contains this subnet in `network.former_pods` until `up` has moved the node"


def pod_cidr_problems(cluster: Cluster, facts: Mapping[str, Facts]) -> Iterator[Problem]:
    """Yield conflicts between the running pod CIDR and the inventory's. Expanding the CIDR needs no migration."""
    network = cluster.settings.network
    extra_args, allocates = cluster.settings.kube_controller_manager.extra_args, network.allocate_node_cidrs
    flags = [facts[host.name].get(FLAGS, {}) for host in cluster.control_planes if host.name in facts]
    # Without node CIDRs the flag is absent. It is false during a migration, when `up` allocates them.
    running = {of_host.get(ALLOCATE_CIDRS_FLAG) for of_host in flags if of_host}
    if (None if allocates else ("true",)) in running and ALLOCATE_CIDRS_FLAG not in extra_args:
        new, was = ("true", "false") if allocates else ("false", "true")
        message = f"network.allocate_node_cidrs: {new} in the inventory, {was} in the cluster"
        yield Problem(message, hint=f"set it to {was}; {NEW_CLUSTER_HINT}")
    if not allocates:  # `pods` only describes the plugin's pools
        return
    override = extra_args.get("cluster-cidr")
    configured = dict.fromkeys(of_host["cluster-cidr"][0] for of_host in flags if "cluster-cidr" in of_host)
    if override is not None:
        yield from (_problem(override, old, _OVERRIDE_HINT) for old in configured if old != override)
    elif changed := [old for old in configured if old.partition(",")[2] != str(network.pods6 or "")]:
        yield from (_problem(comma_list(network.pod_cidrs), old, FAMILIES_HINT) for old in changed)
    elif unknown := [old for old in configured if not _is_known(cluster, IPv4Network(old.partition(",")[0]))]:
        hint = NEW_CLUSTER_HINT if network.is_dual_stack or network.cni == CILIUM else _MIGRATE_HINT
        yield from (_problem(comma_list(network.pod_cidrs), old, hint.format(was=old)) for old in unknown)
    else:
        nodes = (node for node in api_nodes(cluster, facts) if node.pod_cidr and not _is_known(cluster, node.pod_cidr))
        yield from (_problem(network.pods, f"{node.pod_cidr} on {node.name}", _KEEP_HINT) for node in nodes)


def _problem(new: object, old: str, hint: str) -> Problem:
    return Problem(f"network.pods: {new} in the inventory, {old} in the cluster", hint=hint)


def require_updated_controllers(cluster: Cluster, facts: Mapping[str, Facts], plan: Plan) -> None:
    """Raise PreflightFailed if nodes would change pod CIDR while a controller-manager keeps its old configuration.

    A controller-manager that allocates subnets of one CIDR exits if a node has a subnet of another.
    """
    moving = [task.host for task in plan.tasks if task.changes and REREGISTERED in plan.phase(task.phase).guards]
    configured = {task.host for task in plan.tasks}
    configured |= {name for name, facts in facts.items() if facts.get(FLAGS, {}).get(ALLOCATE_CIDRS_FLAG) == ("false",)}
    outdated = [host.name for host in cluster.control_planes if host.name not in configured]
    if moving and outdated:
        raise PreflightFailed(
            f"{', '.join(moving)} cannot leave the former pod CIDR until the controller-managers on"
            f" {', '.join(outdated)} have the new one",
            hint=Advice("run {} for the control-plane hosts first, or without --limit", "up"),
        )


def _is_known(cluster: Cluster, subnet: IPv4Network) -> bool:
    network = cluster.settings.network
    return any(subnet.subnet_of(cidr) for cidr in (network.pods, *network.former_pods))


def cni_facts(cluster: Cluster) -> Sequence[Fact[Any]]:
    """Return the facts that show which pod network a node has."""
    if cluster.settings.network.cni == "flannel":
        return (USES_OTHER_CNI,)
    return (FLANNEL, USES_FLANNEL, HAS_OTHER_CNI, USES_OTHER_CNI, cilium.IS_INSTALLED, RECORDED)


def other_cni(cluster: Cluster, facts: Facts) -> Iterator[tuple[str, str]]:
    """Yield the node's pod network and a hint, if `up` cannot take the node from it to the inventory's."""
    settings, network = cluster.settings, cluster.settings.network
    has_flanneld, in_flannel = bool(facts.get(FLANNEL, {})), facts.get(USES_FLANNEL, False)
    if has_flanneld and in_flannel:
        if network.cni == CILIUM and not network.has_flannel:
            yield "flannel", _FORMER_CNI_HINT
        elif network.cni != CILIUM and not (network.has_flannel and facts[HAS_OTHER_CNI]):
            yield "flannel", f"install your own, then {_FORMER_CNI_HINT}"
    if not facts.get(USES_OTHER_CNI, False):
        return
    recorded = facts.get(RECORDED, ABSENT).content.decode(errors="replace").strip()
    stays_installed = network.cni == "none" and recorded in (*settings.charts, *settings.manifests)
    if recorded and recorded != network.cni and not stays_installed:
        yield recorded, _RESTORE_HINT
    elif network.cni == "flannel" or (network.cni == CILIUM and not (recorded or facts[cilium.IS_INSTALLED])):
        yield "another plugin", _RESTORE_HINT
