"""The ages of the leaders' and the nodes' Leases. Each renewal is a write that the whole control plane has handled."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from kbootstrap.facts.kubernetes.api import ApiFact, all_ok
from kbootstrap.facts.kubernetes.nodes import LEADER_LEASES
from kbootstrap.kube.requests import ApiResponse, quick

MIN_STALE_SECONDS = 30
"""Allows for an election, which begins only once the former leader's lease has expired."""

_NODE_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


@dataclass(frozen=True, slots=True)
class LeaseAge:
    """The seconds since a Lease was last written, None if it never was, and the duration that its holder has set."""

    seconds: float | None
    duration: int

    @property
    def is_stale(self) -> bool:
        return self.seconds is None or self.seconds > max(self.duration, MIN_STALE_SECONDS)


def lease_age(lease: Mapping[str, Any], now: datetime) -> LeaseAge:
    """Return a Lease's age. An apiserver dates `managedFields`, so a holder with a wrong clock does not matter."""
    spec, managers = lease["spec"], lease["metadata"].get("managedFields", ())
    written = max((entry.get("time", "") for entry in managers), default="") or spec.get("renewTime")
    seconds = (now - datetime.fromisoformat(written)).total_seconds() if written else None
    return LeaseAge(seconds, spec.get("leaseDurationSeconds", 0))


@dataclass(frozen=True, slots=True)
class Leases:
    """The Leases in kube-system and those of the nodes, by name."""

    leaders: Mapping[str, LeaseAge]
    nodes: Mapping[str, LeaseAge]


@dataclass(frozen=True, slots=True)
class LeaseAges(ApiFact[Leases | None]):
    """The ages of the Leases; None without an API response. Read on a control-plane host."""

    requests = quick(LEADER_LEASES, _NODE_LEASES)

    def value(self, responses: Sequence[ApiResponse]) -> Leases | None:
        lists = (
            {lease["metadata"]["name"]: lease_age(lease, response.at) for lease in response.items}
            for response in responses
        )
        return Leases(*lists) if all_ok(responses) else None
