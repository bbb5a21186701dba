"""Former settings that a cluster keeps, during a migration or from an earlier release, and how to move on."""

from collections.abc import Iterator, Mapping

from kbootstrap.components import failover
from kbootstrap.components.control_plane.kube_controller_manager import FLAGS
from kbootstrap.components.etcd.unknown_hosts import api_nodes
from kbootstrap.components.node.cni_migration import USES_FLANNEL
from kbootstrap.components.node.markers import MARKERS, has_fast_failover, markers_of
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.model.cluster import Cluster


def report_former_settings(cluster: Cluster, facts: Mapping[str, Facts], emit: Sink) -> None:
    """Emit a note for each former setting: its effect, and the next step of the migration."""
    _report_timing(cluster, facts, emit)
    for key, text in (*_manual_migrations(cluster), *_node_migrations(cluster, facts)):
        emit(Note(f"{text} remove `{key}` from the inventory"))


def _report_timing(cluster: Cluster, facts: Mapping[str, Facts], emit: Sink) -> None:
    """Offer the fast failover timing to an older cluster, and warn of a grace period that was lowered by hand."""
    exists = any(facts.get(FLAGS, {}) for facts in facts.values())
    is_fast = has_fast_failover(cluster, markers_of(cluster, facts) if exists else MARKERS)
    if not (is_fast or cluster.settings.failover.timing) and len(cluster.nodes) > 1:
        effect = "after a host fails, pods see errors from DNS and Services for up to a minute"
        emit(Note(f"{effect}: `failover: {{timing: fast}}` shortens that, and `timing: upstream` hides this note"))
    grace, minimum = failover.own_grace_seconds(cluster), failover.minimum_grace_seconds(cluster, is_fast=is_fast)
    if grace is not None and grace < minimum:
        effect = f"{failover.GRACE_FLAG} is {grace:g} s: below {minimum:g} s, a stall of etcd marks live nodes NotReady"
        instead = "" if is_fast else ", and set `failover: {timing: fast}`"
        emit(Note(f"{effect}; remove it from kube_controller_manager.extra_args{instead}", level="warning"))


def _manual_migrations(cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield the inventory key and the advice for each `former_*` setting that the user must migrate from by hand."""
    endpoint, network = cluster.settings.endpoint, cluster.settings.network
    if endpoint.former_vips:
        yield (
            "cluster.endpoint.former_vips",
            f"the API is still served at {_join(endpoint.former_vips)}:"
            " replace kubeconfigs that use it (`kbootstrap kubeconfig`), then",
        )
    if network.former_domains:
        yield (
            "network.former_domains",
            f"names and tokens of {_join(network.former_domains)} stay valid:"
            " restart the pods, or wait an hour for their new tokens, then",
        )
    if network.former_services:
        yield (
            "network.former_services",
            f"Services keep their addresses in {_join(network.former_services)}:"
            " restart the pods, recreate the Services, then",
        )


def _node_migrations(cluster: Cluster, facts: Mapping[str, Facts]) -> Iterator[tuple[str, str]]:
    """Yield the inventory key and the progress for each `former_*` setting that `up` migrates from, node by node."""
    network, nodes = cluster.settings.network, api_nodes(cluster, facts)
    node_facts = [facts[host.name] for host in cluster.nodes if host.name in facts]
    if network.former_cni and len(node_facts) == len(cluster.nodes):
        remaining = sum(facts[USES_FLANNEL] for facts in node_facts)
        yield "network.former_cni", _progress("flannel", remaining, len(node_facts))
    if network.former_pods and nodes:
        remaining = sum(not (node.pod_cidr and node.pod_cidr.subnet_of(network.pods)) for node in nodes)
        yield "network.former_pods", _progress(_join(network.former_pods), remaining, len(nodes))


def _progress(former: str, remaining: int, count: int) -> str:
    if not remaining:
        return f"every node has left {former}:"
    return f"`up` moves the pods out of {former}, node by node; {remaining} of {count} remain. After that,"


def _join(values: tuple[object, ...]) -> str:
    return " and ".join(map(str, values))
