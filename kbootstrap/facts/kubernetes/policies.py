"""The cluster's NetworkPolicies, and whether kube-router has been enforcing them."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kbootstrap.facts.kubernetes.api import ApiFact
from kbootstrap.kube.requests import AS_METADATA, LIST_TIMEOUT, ApiResponse, quick

POLICIES = "/apis/networking.k8s.io/v1/networkpolicies"
KUBE_ROUTER_ROLE = "kbootstrap:network-policies"
"""The name of kube-router's ClusterRole and its binding, in every release."""


class Policies(NamedTuple):
    """The policies, as NAMESPACE/NAME."""

    names: tuple[str, ...]
    were_enforced: bool
    """Whether kube-router may read them. Unlike the state of a host, that is restored together with them."""


@dataclass(frozen=True, slots=True)
class PolicyState(ApiFact[Policies | None]):
    """The policies; None if they cannot be listed. Read on a control-plane host."""

    requests = (
        *quick(POLICIES, accept=AS_METADATA, seconds=LIST_TIMEOUT),
        *quick(f"/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/{KUBE_ROUTER_ROLE}"),
    )

    def value(self, responses: Sequence[ApiResponse]) -> Policies | None:
        listed, binding = responses
        if not listed.ok or not (binding.ok or binding.is_missing):
            return None
        names = (f"{item['metadata']['namespace']}/{item['metadata']['name']}" for item in listed.items)
        return Policies(tuple(names), binding.ok)
