"""Cordoning of nodes, and cleanup of cordons that an interrupted run left behind."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.cluster.core_addons import managed_nodes
from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.nodes import CORDONED
from kbootstrap.shell import Script, sh
from kbootstrap.steps.step import Change, Paths, Step, fingerprint


def cordon(node: str, run: str) -> Script:
    """Shell that cordons a node and records in an annotation which kbootstrap run did so."""
    return _patch(node, run, unschedulable=True)


def uncordon(node: str) -> Script:
    """Shell that uncordons a node and removes the annotation that names the kbootstrap run that cordoned it."""
    return _patch(node, None, unschedulable=None)


def uncordoned(node: str) -> str:
    """The fingerprint of the change that uncordons a node."""
    return fingerprint("uncordoned", node)


def _patch(node: str, run: str | None, *, unschedulable: bool | None) -> Script:
    patch = {"metadata": {"annotations": {CORDONED: run}}, "spec": {"unschedulable": unschedulable}}
    return kubectl(sh(t"patch node {node} --type=merge --patch={json.dumps(patch)} >/dev/null"))


@dataclass(frozen=True, slots=True)
class Uncordon:
    """Uncordons a node if a kbootstrap run cordoned it."""

    node: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (ClusterNodes(),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        node = (facts[ClusterNodes()] or {}).get(self.node)
        run = node.annotations.get(CORDONED) if node else None
        if not run:
            return None
        return Change(
            title=f"uncordon {self.node}",
            # In braces, or errors would be redirected along with the output.
            script=with_retries(sh(t"{{ {uncordon(self.node)}; }}")),
            fingerprint=uncordoned(self.node),
            diff=f"run {run} cordoned it and was interrupted",
        )


def cordons(ctx: HostContext) -> list[Step]:
    """Uncordon the nodes that an earlier run left cordoned. Runs on the first control-plane host."""
    return [Uncordon(node.name) for node in managed_nodes(ctx)]
