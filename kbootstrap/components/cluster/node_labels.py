"""Labels and taints of the nodes: roles, and what the inventory says.

What the inventory no longer says is taken off. Annotations of the node tell it from what others have set. Server-side
apply would not do: a node's taints are one list, which has one owner, and Kubernetes writes it as well.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.checks.check import Check
from kbootstrap.components.cluster.addons import is_first
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.cluster.manifests import patiently
from kbootstrap.components.node.kubelet import CONTROL_PLANE_TAINT, taints
from kbootstrap.components.site import Site
from kbootstrap.facts.api import answers, ask, items
from kbootstrap.facts.fact import Fact, Facts, Single
from kbootstrap.facts.node_range import part_of
from kbootstrap.model.cluster import Host, Role, Taint
from kbootstrap.steps.step import Change, Paths, Step, fingerprint, quote

ROLE_LABEL = "node-role.kubernetes.io/"

OUR_LABELS = "kbootstrap.io/labels"
"""Annotation of a node: the names of the labels that kbootstrap has set, with commas between."""
OUR_TAINTS = "kbootstrap.io/taints"
"""The same for taints, each KEY:EFFECT."""

_ROLES = (Role.CONTROL_PLANE, Role.WORKER)
_WITHOUT_NOTE = {
    OUR_LABELS: ",".join(f"{ROLE_LABEL}{role}" for role in _ROLES),
    OUR_TAINTS: str(CONTROL_PLANE_TAINT),
}
"""What is surely ours on a node that has no such annotation: an earlier release labelled it."""

LABELLING_SECONDS = 2
"""For one node: a thousand are labelled by one script."""

REGISTRATION_SECONDS = 180
"""How long a kubelet that has just been started may take to register its node, before the timeouts' scale."""


@dataclass(frozen=True, slots=True)
class NodeMarks:
    """A node's labels, taints and annotations."""

    labels: Mapping[str, str]
    taints: frozenset[Taint]
    annotations: Mapping[str, str] = field(default_factory=dict)
    range: IPv4Network | None = None
    """The part of the pods' range that it has."""

    def left_labels(self, wanted: Iterable[str]) -> list[str]:
        """The names of the labels that kbootstrap has set, and that are no longer `wanted`."""
        return sorted((self._ours(OUR_LABELS) & self.labels.keys()) - {*wanted})

    def left_taints(self, wanted: Iterable[Taint]) -> list[str]:
        """The same for taints, as KEY:EFFECT."""
        return sorted((self._ours(OUR_TAINTS) & _names(self.taints)) - _names(wanted))

    def _ours(self, annotation: str) -> set[str]:
        return {*self.annotations.get(annotation, _WITHOUT_NOTE[annotation]).split(",")}


def _names(taints: Iterable[Taint]) -> set[str]:
    """A node has one taint at most of a key and an effect."""
    return {f"{taint.key}:{taint.effect}" for taint in taints}


@dataclass(frozen=True, slots=True)
class ClusterNodes(Single[Mapping[str, NodeMarks]]):
    """All nodes by name; none where no apiserver answers."""

    waits = True

    @property
    def command(self) -> str:
        return ask(["/api/v1/nodes"], patient=True)

    def value(self, output: bytes) -> Mapping[str, NodeMarks]:
        return {node["metadata"]["name"]: marks(node) for answer in answers(output) for node in items(answer)}


def marks(node: Mapping[str, Any]) -> NodeMarks:
    """Those of a node, as the API says it."""
    return NodeMarks(
        node["metadata"].get("labels", {}),
        frozenset(
            Taint(taint["key"], taint.get("value", ""), taint["effect"]) for taint in node["spec"].get("taints", ())
        ),
        node["metadata"].get("annotations", {}),
        part_of(node),
    )


@dataclass(frozen=True, slots=True)
class NodeLabels:
    """The labels and taints that a node has from us; others' stay. Waits until the node is there, up to `seconds`."""

    node: str
    labels: Mapping[str, str]
    taints: tuple[Taint, ...]
    seconds: int

    def needs(self) -> Sequence[Fact[Any]]:
        return (ClusterNodes(),)

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        now = seen[ClusterNodes()].get(self.node, NodeMarks({}, frozenset()))
        labels = {name: value for name, value in self.labels.items() if now.labels.get(name) != value}
        taints = [taint for taint in self.taints if taint not in now.taints]
        left_labels, left_taints = now.left_labels(self.labels), now.left_taints(self.taints)
        noted = all(now.annotations.get(name) == value for name, value in self._notes().items())
        if noted and not (labels or taints or left_labels or left_taints):
            return None
        return Change(
            title=f"label node {self.node}",
            script=self._script({**labels, **dict.fromkeys(left_labels)}, taints, left_taints),
            fingerprint=fingerprint("node-labels", self.node, sorted(self.labels.items()), self.taints),
            diff="\n".join(
                [
                    *(f"{name}={value}" for name, value in labels.items()),
                    *map(str, taints),
                    *(f"no longer {name}" for name in (*left_labels, *left_taints)),
                ]
            )
            or "note which labels and taints are the inventory's",
            seconds=LABELLING_SECONDS,
        )

    def _script(self, labels: Mapping[str, str | None], taints: Sequence[Taint], left: Sequence[str]) -> str:
        """Labels change together with the notes. A taint is noted before it is there, and until it is gone."""
        node = quote(self.node)
        patch = json.dumps({"metadata": {"labels": labels, "annotations": self._notes()}})
        lines = []
        for taint in left:
            # kubectl refuses to take off what is not there: a script that died may have done it.
            there = kubectl(f"get node {node} --output=jsonpath={quote(_TAINT_LINES)}")
            gone = kubectl(f"taint node {node} {quote(f'{taint}-')} >/dev/null")
            lines.append(f"there=$({there})\n! printf '%s\\n' \"$there\" | grep -qxF {quote(taint)} || {gone}")
        marked = kubectl(f"patch node {node} --type=merge --patch={quote(patch)}")
        # Most nodes are there by now, and each kubectl is a tenth of a second, for one node after another.
        lines.append(
            f"if ! {marked} >/dev/null 2>&1; then\n{registered(self.node, self.seconds)}\n{patiently(marked)}\nfi"
        )
        if taints:
            lines.append(patiently(kubectl(f"taint node {node} --overwrite {' '.join(map(quote, taints))}")))
        return "\n".join(lines)

    def _notes(self) -> dict[str, str]:
        return {OUR_LABELS: ",".join(sorted(self.labels)), OUR_TAINTS: ",".join(sorted(_names(self.taints)))}


def registered(node: str, seconds: int) -> str:
    """Shell that waits until the API knows the node."""
    wait = kubectl(f"wait --for=create node/{quote(node)} --timeout={seconds}s")
    # Again and again: it also gives up when one of its requests takes too long, on a host that starts everything.
    return f"(\n{Check('registered', wait, seconds, interval=1).script()}) >&2"


_TAINT_LINES = '{range .spec.taints[*]}{.key}:{.effect}{"\\n"}{end}'


def node_labels(site: Site) -> list[Step]:
    """Labels and taints of all nodes, from the first control-plane host.

    Healthy when `kubectl get nodes` shows the roles.
    """
    if not is_first(site):
        return []
    seconds = site.cluster.settings.timeouts.scaled(REGISTRATION_SECONDS)
    return [
        NodeLabels(host.name, labels_of(host), taints(host), seconds)
        for host in site.cluster.nodes
        if site.limit is None or host.name in site.limit
    ]


def labels_of(host: Host) -> dict[str, str]:
    """The labels of a node: its roles, and the inventory's."""
    roles = {f"{ROLE_LABEL}{role}": "" for role in _ROLES if role in host.roles}
    return {**roles, **host.labels}
