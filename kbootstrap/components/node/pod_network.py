"""The interface of a pod network on a node. `pod_networks` has the implementations."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.nodes import NodeState
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.steps.fault import RepairableProblem
from kbootstrap.steps.file import Absent, File
from kbootstrap.steps.step import Step

RECORD = STATE_DIR / "pod-network"
"""The name of the chart or manifests that gave the node its pod network."""

NODE_MISSING = "its Node object is missing, and a kubelet registers only when it starts"


@dataclass(frozen=True, slots=True)
class NodeView:
    """A node's facts, and its Node object. `routable` maps the pod CIDRs that flannel has announced to their nodes."""

    facts: Facts
    node: NodeState | None
    routable: Mapping[str, str]
    tunnels: Mapping[str, str]
    """What `FlannelState.tunnels` should have, by pod CIDR."""


def record_name(ctx: HostContext) -> list[Step]:
    """Record which chart or manifests give the node its pod network, so that `up` can refuse to swap them."""
    name = ctx.cluster.settings.network.cni_entry
    return [File(RECORD, f"{name}\n".encode()) if name else Absent(RECORD)]


@dataclass(frozen=True, slots=True)
class PodNetwork:
    """What `up` and `status` do on a node for its pod network. The defaults suit a plugin of the user's own.

    Its ports are in model/reference/ports.py, and its daemons on the host, if any, in components/daemons.py.
    """

    before_kubelet: Callable[[HostContext], list[Step]] = record_name
    facts: Sequence[Fact[Any]] = ()
    """What the two functions below read."""
    host_faults: Callable[[Facts], Iterable[RepairableProblem]] = lambda _facts: ()
    """The faults that show on the host alone."""
    node_faults: Callable[[NodeView], Iterable[RepairableProblem]] = lambda _view: ()
    """The faults that show against the API. If there is none for a missing Node object, the kubelet is restarted."""
