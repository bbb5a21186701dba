"""Recreation of Node objects, which is needed because a node's pod CIDR is immutable.

During a pod CIDR migration, kbootstrap allocates the node subnets instead of the controller-manager.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.components.cluster.core_addons import managed_nodes
from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.components.cluster.node_labels import REGISTRATION_SECONDS, ClusterNodes, wait_for_registration
from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api import ApiList
from kbootstrap.kube.requests import ApiRequest, Items
from kbootstrap.model.values.cidrs import free_subnets
from kbootstrap.shell import Script, heredoc, joined, sh
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

SAVED_NODE_LABEL = "kbootstrap.io/node"
"""Label of a ConfigMap that saves a Node object while it is being recreated. The value is the node's name."""
NAMESPACE = "kube-system"

_MANAGED = "flannel.alpha.coreos.com/kube-subnet-manager"
"""Annotation of the nodes that flannel manages. If a node is deleted without it, other nodes keep their route to it."""
_FLANNEL_ANNOTATIONS = frozenset(
    (_MANAGED, *(f"flannel.alpha.coreos.com/{n}" for n in ("backend-data", "backend-type", "public-ip")))
)
"""Annotations that flanneld writes when it starts. Other nodes reread the node's subnet only when these change."""


def replacement_node(node: Mapping[str, Any], subnet: IPv4Network) -> Mapping[str, Any]:
    """The replacement for a Node object, with the pod CIDR `subnet` and everything that users have set."""
    metadata = node["metadata"]
    annotations = {
        name: value for name, value in metadata.get("annotations", {}).items() if name not in _FLANNEL_ANNOTATIONS
    }
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": metadata["name"], "labels": metadata.get("labels", {}), "annotations": annotations},
        "spec": {**node["spec"], **_pod_cidr_spec(subnet)},
        # kube-proxy waits up to 30 s for the addresses; the kubelet reports the rest.
        "status": {"addresses": node["status"]["addresses"]},
    }


def _pod_cidr_spec(subnet: IPv4Network) -> dict[str, Any]:
    return {"podCIDR": str(subnet), "podCIDRs": [str(subnet)]}


def replace_node(node: Mapping[str, Any], *, keep_routes: bool) -> Script:
    """Shell that replaces the Node object of the same name with `node`. If interrupted, the next run recreates it.

    With vxlan, replies to traffic through the node use its old subnet until flannel has the new one. `keep_routes`
    makes the other nodes keep their route to the old subnet.
    """
    name = node["metadata"]["name"]
    saved = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": _copy_name(name), "namespace": NAMESPACE, "labels": {SAVED_NODE_LABEL: name}},
        "data": {"node": json.dumps(node)},
    }
    return sh(t"""\
set -eu
{_RECREATE} {heredoc("END_OF_COPY", json.dumps(saved) + "\n")}
{kubectl(sh(t"annotate node {name} {_MANAGED}- >/dev/null")) if keep_routes else sh(t":")}
{kubectl(sh(t"delete node {name} >/dev/null"))}
{_register_again(name)}""")


_RECREATE = kubectl(sh(t"replace --force --validate=ignore --filename=- >/dev/null"))
"""Creates the object from stdin, deleting an existing one first."""


def _copy_name(name: str) -> str:
    return f"kbootstrap-node-{name}"


def _register_again(name: str) -> Script:
    """Shell that recreates a Node from its copy in a ConfigMap, unless it exists with a pod CIDR.

    A Node without a pod CIDR was registered by its kubelet, and is replaced.

    The CSINode is deleted here: garbage collection would do it later, and leave a restarted kubelet without one.
    """
    node, copy = name, sh(t"configmap {_copy_name(name)} --namespace={NAMESPACE}")
    return sh(t"""\
part=$({kubectl(sh(t"get node {node} --ignore-not-found --output=jsonpath={{.spec.podCIDR}}"))})
if [ -z "$part" ]; then
  {kubectl(sh(t"delete csinode {node} --ignore-not-found >/dev/null"))}
  {kubectl(sh(t"get {copy} --output=jsonpath={{.data.node}}"))} | {_RECREATE}
fi
{kubectl(sh(t"delete {copy} >/dev/null"))}""")


@dataclass(frozen=True, slots=True)
class SavedNodes(ApiList[frozenset[str]]):
    """The names of the Node objects that a pod CIDR migration has saved in ConfigMaps and not yet recreated."""

    subject = "saved Node objects"

    requests = (
        ApiRequest(f"/api/v1/namespaces/{NAMESPACE}/configmaps?labelSelector={SAVED_NODE_LABEL.replace('/', '%2F')}"),
    )

    def from_items(self, listed: Items) -> frozenset[str]:
        return frozenset(item["metadata"]["labels"][SAVED_NODE_LABEL] for item in listed)


@dataclass(frozen=True, slots=True)
class RecreateNode:
    """Recreates a Node object that a kbootstrap run deleted."""

    node: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (SavedNodes(),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if self.node not in (facts[SavedNodes()] or ()):
            return None
        title = f"register {self.node} again"
        return Change(title, _register_again(self.node), fingerprint(title), diff="a run was interrupted")


_LIST_POD_CIDRS = Script("get nodes --output='jsonpath={.items[*].spec.podCIDR}'")
_PLANNED_WITHOUT_NODES = (
    "has no pod CIDR yet: the API did not list the subnets in use when this run was planned; run `kbootstrap up` again"
)


@dataclass(frozen=True, slots=True)
class AssignPodCidrs:
    """Assigns a pod CIDR to each of `nodes` that has none. Waits up to `seconds` for a new node to register.

    Planned without a list of nodes, it assigns subnets only if no node turns out to have one, as in a new cluster.
    """

    nodes: tuple[str, ...]
    cluster_cidr: IPv4Network
    prefix: int
    seconds: int

    def needs(self) -> Sequence[Fact[Any]]:
        return (ClusterNodes(),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        known = facts[ClusterNodes()]
        subnets = {name: node.pod_cidr for name, node in (known or {}).items() if node.pod_cidr}
        free = free_subnets(self.cluster_cidr, self.prefix, subnets.values())
        due = dict(zip((name for name in self.nodes if name not in subnets), free, strict=False))
        if not due:
            return None
        unseen = sh(t"$({kubectl(_LIST_POD_CIDRS)})") if known is None else Script()
        return Change(
            title=f"assign {', '.join(due)} a subnet of {self.cluster_cidr}",
            script=joined((sh(t"unseen={unseen}"), *(self._script(name, subnet) for name, subnet in due.items()))),
            fingerprint=fingerprint("parts", *due.items()),
            diff="\n".join(f"{name}: {subnet}" for name, subnet in due.items()),
        )

    def _script(self, name: str, subnet: IPv4Network) -> Script:
        node, patch = name, json.dumps({"spec": _pod_cidr_spec(subnet)})
        return sh(t"""\
{wait_for_registration(name, self.seconds)}
part=$({kubectl(sh(t"get node {node} --output=jsonpath={{.spec.podCIDR}}"))})
[ -n "$part" ] || [ -z "$unseen" ] || {{ echo {node} {_PLANNED_WITHOUT_NODES} >&2; exit 1; }}
if [ -z "$part" ]; then
{with_retries(kubectl(sh(t"patch node {node} --type=merge --patch={patch}")))}
fi""")


def registrations(ctx: HostContext) -> list[Step]:
    """Recreate the Node objects that an interrupted run left deleted. Runs on the first control-plane host."""
    return [RecreateNode(name) for name in _nodes(ctx)]


def node_cidrs(ctx: HostContext) -> list[Step]:
    """Assign pod CIDRs to new nodes while allocation by the controller-manager is disabled."""
    network, seconds = ctx.cluster.settings.network, ctx.cluster.settings.timeouts.scaled(REGISTRATION_SECONDS)
    nodes = _nodes(ctx)
    return [AssignPodCidrs(nodes, network.pods, network.node_prefix, seconds)] if nodes else []


def _nodes(ctx: HostContext) -> tuple[str, ...]:
    """The nodes of this run during a pod CIDR migration; otherwise none."""
    return tuple(node.name for node in managed_nodes(ctx)) if ctx.cluster.settings.network.former_pods else ()
