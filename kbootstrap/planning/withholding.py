"""New defaults that an existing cluster gets only once its inventory says yes or no.

That is the rule for a default that could stop an application, or gives hosts a credential. Until then, every plan is
that of an inventory that says no. `up` exits with 2, `status` has a weak point, and other commands go on.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.cluster import policy_default, volume_default
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.model.cluster import Cluster, Host


@dataclass(frozen=True, slots=True)
class NewDefault:
    """A default that may be withheld. The daemons that it adds must be `optional` while it is only a default."""

    component: str
    """The component that applies it."""
    facts: Callable[[Cluster, Host], Sequence[Fact[Any]]]
    objection: Callable[[Cluster, Mapping[str, Facts]], str]
    """Returns what is withheld, why, and what to write for yes and for no; empty if nothing is withheld."""
    decline: Callable[[Cluster], Cluster]
    """Returns the cluster as if its inventory said no."""


DEFAULTS = (
    NewDefault("volume-backup", volume_default.facts, volume_default.objection, volume_default.decline),
    NewDefault("network-policies", policy_default.facts, policy_default.objection, policy_default.decline),
)


def withholding_facts(cluster: Cluster, host: Host) -> list[Fact[Any]]:
    """Return the facts that `withhold` needs from a host."""
    return [fact for default in DEFAULTS for fact in default.facts(cluster, host)]


def withhold(cluster: Cluster, facts: Mapping[str, Facts]) -> tuple[Cluster, dict[str, str]]:
    """Return the cluster without the defaults that are withheld, and the objection to each, by its component."""
    objections = {}
    for default in DEFAULTS:
        if objection := default.objection(cluster, facts):
            cluster, objections[default.component] = default.decline(cluster), objection
    return cluster, objections
