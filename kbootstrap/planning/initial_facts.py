"""The facts that are read from each host before anything is planned."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.node.markers import MARKER_FACTS
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.installed.pki import pki_facts
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.planning.order import RECORDED_ORDER
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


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
    """Read each host's identity, packages and keys in one round trip. `more` lists extra facts by host."""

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
        facts = read_facts(connection, (*common, *declared, *(more or {}).get(name, ())))
        after = time.time()
        return InitialFacts(facts, facts[Identity()].clock - (before + after) / 2, (after - before) / 2)

    return on_all(connections, read)


def facts_of(gathered: Mapping[str, InitialFacts]) -> dict[str, Facts]:
    """Return the facts by host."""
    return {name: initial.facts for name, initial in gathered.items()}
