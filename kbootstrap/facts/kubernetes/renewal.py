"""The objects through which the control plane gives other hosts their renewed certificates."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from kbootstrap.facts.kubernetes.api import items, parse_responses
from kbootstrap.facts.kubernetes.api_query import ApiQuery, Get, Items

NAMESPACE = "kbootstrap-renewal"
OFFERS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
"""The API path that hosts read without credentials. RBAC allows only a list that selects one ConfigMap by its name."""


@dataclass(frozen=True, slots=True)
class RenewalObjects(ApiQuery[Items | None]):
    """The objects in the renewal's namespace, with their kinds; None if the API did not list them."""

    @property
    def requests(self) -> Sequence[Get]:
        rbac = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"
        return Get(OFFERS), Get(f"{rbac}/roles"), Get(f"{rbac}/rolebindings")

    def value(self, output: bytes, now: datetime) -> Items | None:
        lists = list(parse_responses(output))
        objects = [{**item, "kind": listed["kind"].removesuffix("List")} for listed in lists for item in items(listed)]
        return objects if len(lists) == 3 else None
