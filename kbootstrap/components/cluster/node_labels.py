"""Node labels and taints, from roles and from the inventory.

Those that are removed from the inventory are removed from the node. Node annotations record which ones kbootstrap set.
Server-side apply does not fit: a node's taints are one list with one owner, and Kubernetes writes to it as well.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.checks.check import polling_script
from kbootstrap.components.cluster.core_addons import managed_nodes
from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.components.cluster.removed_nodes import admit_script
from kbootstrap.components.cluster.runtime_classes import runtime_labels
from kbootstrap.components.context import HostContext
from kbootstrap.components.node.kubelet import CONTROL_PLANE_TAINT, taints
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api import NODES, ApiList
from kbootstrap.facts.kubernetes.nodes import pod_cidr_of
from kbootstrap.kube.requests import LIST_TIMEOUT, ApiRequest, Items
from kbootstrap.model.cluster import Cluster, Host, Role, Taint
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

ROLE_LABEL = "node-role.kubernetes.io/"

LABELS_ANNOTATION = "kbootstrap.io/labels"
"""Node annotation: the comma-separated names of the labels that kbootstrap has set."""
TAINTS_ANNOTATION = "kbootstrap.io/taints"
"""Node annotation: the comma-separated taints that kbootstrap has set, each as KEY:EFFECT."""

_ROLES = (Role.CONTROL_PLANE, Role.WORKER)
_DEFAULT_ANNOTATIONS = {
    LABELS_ANNOTATION: ",".join(f"{ROLE_LABEL}{role}" for role in _ROLES),
    TAINTS_ANNOTATION: str(CONTROL_PLANE_TAINT),
}
"""The labels and taints known to be kbootstrap's on a node that an earlier release labeled without annotations."""

LABELLING_SECONDS = 2
"""Time allowed per node; one script may label a thousand."""

REGISTRATION_SECONDS = 180
"""Timeout for a newly started kubelet to register its node, before scaling."""


@dataclass(frozen=True, slots=True)
class NodeMetadata:
    """A node's labels, taints and annotations."""

    labels: Mapping[str, str]
    taints: frozenset[Taint]
    annotations: Mapping[str, str] = field(default_factory=dict)
    pod_cidr: IPv4Network | None = None
    """The node's pod CIDR."""

    def obsolete_labels(self, wanted: Iterable[str]) -> list[str]:
        """The names of the labels that kbootstrap has set, and that are no longer `wanted`."""
        return sorted((self._ours(LABELS_ANNOTATION) & self.labels.keys()) - {*wanted})

    def obsolete_taints(self, wanted: Iterable[Taint]) -> list[str]:
        """The taints that kbootstrap has set, and that are no longer `wanted`, as KEY:EFFECT."""
        return sorted((self._ours(TAINTS_ANNOTATION) & _names(self.taints)) - _names(wanted))

    def _ours(self, annotation: str) -> set[str]:
        return {*self.annotations.get(annotation, _DEFAULT_ANNOTATIONS[annotation]).split(",")}


def _names(taints: Iterable[Taint]) -> set[str]:
    """The taints as KEY:EFFECT, which is unique on a node."""
    return {f"{taint.key}:{taint.effect}" for taint in taints}


@dataclass(frozen=True, slots=True)
class ClusterNodes(ApiList[Mapping[str, NodeMetadata]]):
    """All nodes by name."""

    subject = "nodes"

    requests = (ApiRequest(NODES, seconds=LIST_TIMEOUT),)

    def from_items(self, listed: Items) -> Mapping[str, NodeMetadata]:
        return {node["metadata"]["name"]: node_metadata(node) for node in listed}


def node_metadata(node: Mapping[str, Any]) -> NodeMetadata:
    """Extract the labels, taints, annotations and pod CIDR from a Node object."""
    return NodeMetadata(
        node["metadata"].get("labels", {}),
        frozenset(
            Taint(taint["key"], taint.get("value", ""), taint["effect"]) for taint in node["spec"].get("taints", ())
        ),
        node["metadata"].get("annotations", {}),
        pod_cidr_of(node),
    )


@dataclass(frozen=True, slots=True)
class NodeLabels:
    """Sets kbootstrap's labels and taints on a node and keeps others. Waits up to `seconds` for it to register."""

    node: str
    labels: Mapping[str, str]
    taints: tuple[Taint, ...]
    seconds: int

    def needs(self) -> Sequence[Fact[Any]]:
        return (ClusterNodes(),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        nodes = facts[ClusterNodes()]
        now = (nodes or {}).get(self.node, NodeMetadata({}, frozenset()))
        labels = {name: value for name, value in self.labels.items() if now.labels.get(name) != value}
        taints = [taint for taint in self.taints if taint not in now.taints]
        stale_labels, stale_taints = now.obsolete_labels(self.labels), now.obsolete_taints(self.taints)
        recorded = all(now.annotations.get(name) == value for name, value in self._annotations().items())
        if recorded and not (labels or taints or stale_labels or stale_taints):
            return None
        return Change(
            title=f"label node {self.node}",
            script=self._script(
                {**labels, **dict.fromkeys(stale_labels)}, taints, stale_taints, is_known=nodes is not None
            ),
            fingerprint=fingerprint("node-labels", self.node, sorted(self.labels.items()), self.taints),
            diff="\n".join(
                [
                    *(f"{name}={value}" for name, value in labels.items()),
                    *map(str, taints),
                    *(f"remove {name}" for name in (*stale_labels, *stale_taints)),
                ]
            )
            or "record which labels and taints belong to the inventory",
            extra_seconds=LABELLING_SECONDS,
        )

    def _script(
        self, labels: Mapping[str, str | None], taints: Sequence[Taint], left: Sequence[str], *, is_known: bool
    ) -> Script:
        """Shell that patches a node's labels, adds `taints` and removes the taints in `left`.

        A node annotation records each taint from before it is set until it is removed. Unless the node's state
        `is_known`, existing annotations stay: the next run needs them to find what has left the inventory.
        """
        node, record = self.node, {"annotations": self._annotations()}

        def patch(metadata: Mapping[str, object], options: Script = Script()) -> Script:
            text = json.dumps({"metadata": metadata})
            return kubectl(sh(t"patch node {node} --type=merge --patch={text}{options}"))

        lines = []
        for taint in left:
            # kubectl fails to remove a missing taint, and an interrupted script may have removed it already.
            there = kubectl(sh(t"get node {node} --output=jsonpath={_TAINTS}"))
            gone = kubectl(sh(t"taint node {node} {f'{taint}-'} >/dev/null"))
            lines.append(sh(t'there=$({there})\ncase " $there" in *{f" {taint} "}*) {gone} ;; esac'))
        marked = patch({"labels": labels, **record})
        if not is_known:
            labeled = patch({"labels": labels}, sh(t" --output=jsonpath={_RECORDED_LABELS}"))
            marked = sh(t'{{ recorded=$({labeled}) && {{ [ -n "$recorded" ] || {patch(record)}; }}; }}')
        # A run that was planned without the API, such as a restore, could not see that the node is refused.
        admit = Script() if is_known else sh(t"{admit_script(self.node)}\n")
        # Patch first: most nodes exist by now, and each kubectl call costs 0.1 s, one node after another.
        lines.append(
            sh(
                t"if ! {marked} >/dev/null 2>&1; then\n"
                t"{admit}{wait_for_registration(self.node, self.seconds)}\n{with_retries(marked)}\nfi"
            )
        )
        if taints:
            lines.append(with_retries(kubectl(sh(t"taint node {node} --overwrite {taints}"))))
        return joined(lines)

    def _annotations(self) -> dict[str, str]:
        return {
            LABELS_ANNOTATION: ",".join(sorted(self.labels)),
            TAINTS_ANNOTATION: ",".join(sorted(_names(self.taints))),
        }


def wait_for_registration(node: str, seconds: int) -> Script:
    """Shell that waits until the node is registered."""
    wait = kubectl(sh(t"wait --for=create node/{node} --timeout={seconds}s"))
    # Retried: kubectl also gives up when one request times out, which happens while a host starts everything.
    return sh(t"(\n{polling_script(wait, seconds, interval=1)}) >&2")


_TAINTS = '{range .spec.taints[*]}{.key}:{.effect}{" "}{end}'
_RECORDED_LABELS = "{.metadata.annotations." + LABELS_ANNOTATION.replace(".", "\\.") + "}"


def node_labels(ctx: HostContext) -> list[Step]:
    """Apply the labels and taints of all nodes, from the first control-plane host.

    Healthy when `kubectl get nodes` shows the roles.
    """
    seconds = ctx.cluster.settings.timeouts.scaled(REGISTRATION_SECONDS)
    return [NodeLabels(host.name, labels_of(ctx.cluster, host), taints(host), seconds) for host in managed_nodes(ctx)]


def labels_of(cluster: Cluster, host: Host) -> dict[str, str]:
    """The labels of a node: one for each of its roles and runtimes, plus those that the inventory sets for the host."""
    roles = {f"{ROLE_LABEL}{role}": "" for role in _ROLES if role in host.roles}
    return {**roles, **runtime_labels(cluster, host), **host.labels}
