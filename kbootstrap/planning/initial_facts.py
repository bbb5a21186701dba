"""The facts that are read from each host before anything is planned."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kbootstrap.components.node.markers import MARKER_FACTS
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.facts.fact import Fact, Facts, read_facts, read_missing
from kbootstrap.facts.installed.pki import pki_facts
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.facts.kubernetes.objects import Ingresses
from kbootstrap.facts.kubernetes.policies import PolicyState
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.facts.kubernetes.service_cidrs import ServiceCidrState
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.planning.order import RECORDED_ORDER
from kbootstrap.planning.withholding import withholding_facts
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_SHARED = (ApiState, ServiceCidrState, Ingresses, PolicyState)
"""Each is None without a response."""


@dataclass(frozen=True, slots=True)
class InitialFacts:
    """The facts first read from a host (identity, packages, keys), and the offset of its clock from this machine's."""

    facts: Facts
    clock_offset: float
    """Seconds ahead of this machine's clock."""
    clock_error: float = 0.0
    """The maximum error of `clock_offset`: half of the round trip in which the host read its clock."""


def gather_initial_facts(
    cluster: Cluster, connections: Mapping[str, Connection], more: Mapping[str, Sequence[Fact[Any]]] | None = None
) -> dict[str, InitialFacts]:
    """Read each host's identity, packages and keys in one round trip. `more` lists extra facts by host.

    What is the same through every apiserver is read on one host. RELEASES is read on each, to see which reach the API.
    """
    first = next((name for name in connections if cluster.host(name).is_control_plane), None)
    shared: dict[str, list[Fact[Any]]] = {}

    def read(name: str, connection: Connection) -> InitialFacts:
        host = cluster.host(name)
        before = time.time()
        common: tuple[Fact[Any], ...] = (
            Identity(),
            InstalledPackages(),
            RECORDED_ORDER,
            *pki_facts(host),
            *MARKER_FACTS,
        )
        declared = (fact for component in COMPONENTS.values() for fact in component.facts(cluster, host))
        common += (RELEASES,) if host.is_control_plane else ()
        wanted = (*common, *declared, *withholding_facts(cluster, host), *(more or {}).get(name, ()))
        shared[name] = [fact for fact in wanted if isinstance(fact, _SHARED)]
        facts = read_facts(connection, [fact for fact in wanted if name == first or fact not in shared[name]])
        after = time.time()
        return InitialFacts(facts, facts[Identity()].clock - (before + after) / 2, (after - before) / 2)

    gathered = on_all(connections, read)
    answers = gathered[first].facts if first else Facts()

    def share(name: str, initial: InitialFacts) -> InitialFacts:
        """A host that reaches the API asks for itself what the first has no answer to."""
        if name == first or not shared[name]:
            return initial
        if initial.facts.get(RELEASES, None) is None:
            return replace(initial, facts=initial.facts.merged(Facts(dict.fromkeys(shared[name]))))
        known = Facts({fact: value for fact in shared[name] if (value := answers.get(fact, None)) is not None})
        return replace(initial, facts=initial.facts.merged(read_missing(connections[name], shared[name], known)))

    return on_all(gathered, share)


def facts_of(gathered: Mapping[str, InitialFacts]) -> dict[str, Facts]:
    """Return the facts by host."""
    return {name: initial.facts for name, initial in gathered.items()}
