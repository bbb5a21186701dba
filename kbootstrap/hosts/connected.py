"""A cluster together with the connections to its hosts."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Self

from kbootstrap.errors import KbootstrapError
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.transport.connection import Connection


@dataclass(frozen=True, slots=True)
class Hosts:
    """The hosts of a cluster that a command works with. Each method returns a new value."""

    cluster: Cluster
    connections: Mapping[str, Connection]
    unreachable: Mapping[str, KbootstrapError] = field(default_factory=dict, kw_only=True)

    def connections_to(self, hosts: Iterable[Host]) -> dict[str, Connection]:
        """Return the connections to those of the hosts that are connected, in their order."""
        return {host.name: self.connections[host.name] for host in hosts if host.name in self.connections}

    def without(self, names: Collection[str]) -> Self:
        """Drop the connections to these hosts. They stay in the cluster."""
        return replace(self, connections={name: host for name, host in self.connections.items() if name not in names})

    def with_away(self, names: Iterable[str]) -> Self:
        """Count these hosts as away too: no quorum may depend on them, and no check waits for them."""
        return replace(self, cluster=replace(self.cluster, away=self.cluster.away | {*names}))

    def with_unreachable(self, failures: Mapping[str, KbootstrapError]) -> Self:
        """Count these hosts as unreachable too."""
        return replace(self.without(failures), unreachable={**self.unreachable, **failures})

    def of(self, cluster: Cluster) -> Self:
        """Switch to another state of the cluster, with the connections to the hosts that it has."""
        return replace(self, cluster=cluster, connections=self.connections_to(cluster.hosts))
