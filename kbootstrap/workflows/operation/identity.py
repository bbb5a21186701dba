"""Which cluster the hosts belong to."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.workflows.operation.request import Request


@dataclass(frozen=True, slots=True)
class ClusterIdentity:
    """A cluster's ID, and its name as the hosts know it."""

    id: str = ""
    name: str = ""


def identity_facts(host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `identify` needs from a host."""
    return ()


def identify(cluster: Cluster, seen: Mapping[str, Facts], request: Request) -> ClusterIdentity:
    """Return the identity of the hosts' cluster."""
    return ClusterIdentity(name=cluster.name)


def identity_script(identity: ClusterIdentity, host: Host, facts: Facts | None) -> str:
    """Return shell code that stores the identity on a host; empty if its `facts` show that it has it."""
    return ""
