"""The objects through which the control plane gives other hosts their renewed certificates."""

from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.api import items, parse_responses, request_script
from kbootstrap.facts.kubernetes.api_list import Items

NAMESPACE = "kbootstrap-renewal"
OFFERS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
"""The API path that hosts read without credentials. RBAC allows only a list that selects one ConfigMap by its name."""


@dataclass(frozen=True, slots=True)
class RenewalObjects(CommandFact[Items | None]):
    """The objects in the renewal's namespace, with their kinds; None if the API did not list them."""

    @property
    def command(self) -> str:
        rbac = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"
        return request_script([OFFERS, f"{rbac}/roles", f"{rbac}/rolebindings"], retry=True)

    def value(self, output: bytes) -> Items | None:
        lists = list(parse_responses(output))
        objects = [{**item, "kind": listed["kind"].removesuffix("List")} for listed in lists for item in items(listed)]
        return objects if len(lists) == 3 else None
