"""Whether the cluster is an isolated copy, and on which nodes that is in force."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.node.isolation import IN_FORCE, MARKER_FACT, is_isolated
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import ABSENT
from kbootstrap.model.cluster import Cluster, Host


@dataclass(frozen=True, slots=True)
class IsolationState:
    """The isolation of a copy that was restored beside its original."""

    is_isolated: bool = False
    differing_nodes: tuple[str, ...] = ()
    """The nodes that lack the rules of an isolated cluster, or still have them in another."""


def isolation_facts(_cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """The facts to read from a host."""
    return (MARKER_FACT, IN_FORCE) if host.is_node else (MARKER_FACT,)


def isolation_state(cluster: Cluster, facts: Mapping[str, Facts]) -> IsolationState:
    """Evaluate the facts of the hosts that could be read."""
    wanted = is_isolated(cluster, facts)

    def differs(of_node: Facts) -> bool:
        is_marked = of_node.get(MARKER_FACT, ABSENT).exists
        return not (is_marked and of_node[IN_FORCE]) if wanted else is_marked

    return IsolationState(wanted, tuple(name for name in facts if IN_FORCE in facts[name] and differs(facts[name])))
