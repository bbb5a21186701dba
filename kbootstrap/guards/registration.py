"""Re-register a node with a subnet of the current pod CIDR."""

from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network

from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.components.cluster.registrations import replace_node, replacement_node
from kbootstrap.components.node.pod_cidr_migration import leave_network
from kbootstrap.errors import Advice, CheckFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.guards.context import GuardContext
from kbootstrap.model.values.cidrs import free_subnets
from kbootstrap.transport.connection import COMMAND_TIMEOUT

REREGISTERED = "reregistered"
"""The name of this guard in playbooks."""

_RESUME_HINT = Advice("{} starts what is stopped on the node and continues", "up")


@contextmanager
def reregistered(ctx: GuardContext) -> Iterator[None]:
    """Stop the node's pods and re-register it with a subnet of the current pod CIDR. The caller restarts the pods."""
    node = ctx.read_node().body
    subnet = _free_subnet(ctx)
    stopped = ctx.connection.run_script(leave_network(ctx.cluster, subnet), timeout=COMMAND_TIMEOUT * ctx.scale)
    stopped.require("its pods did not stop for the move to the new pod CIDR", hint=_RESUME_HINT)
    tunnelled = ctx.cluster.settings.is_tunnelled
    registered = ctx.api.run_script(replace_node(replacement_node(node, subnet), keep_routes=tunnelled))
    registered.require(f"{ctx.host.name} cannot be re-registered", hint=_RESUME_HINT)
    ctx.note(f"its pods get addresses from {subnet}")
    yield


def _free_subnet(ctx: GuardContext) -> IPv4Network:
    network, nodes = ctx.cluster.settings.network, read_facts(ctx.api, (ClusterNodes(),))[ClusterNodes()]
    if nodes is None:
        raise CheckFailed(
            f"cannot choose a free subnet of the pod CIDR {network.pods}: the API did not list the nodes",
            host=ctx.host.name,
            hint=Advice("run {} again once `kubectl get nodes` works; the node keeps its old subnet", "up"),
        )
    taken = [node.pod_cidr for node in nodes.values() if node.pod_cidr]
    subnet = next(free_subnets(network.pods, network.node_prefix, taken), None)
    if subnet is None:
        raise CheckFailed(
            f"cannot move the node to the pod CIDR {network.pods}: it has no free /{network.node_prefix} subnet left",
            host=ctx.host.name,
            hint="set network.pods to a larger CIDR; the node keeps serving with its old subnet",
        )
    return subnet
