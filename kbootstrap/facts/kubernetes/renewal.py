"""The objects through which the control plane gives other hosts their renewed certificates."""

from collections.abc import Sequence
from dataclasses import dataclass

from kbootstrap.facts.kubernetes.api import ApiFact, all_ok
from kbootstrap.kube.requests import ApiRequest, ApiResponse, Items

NAMESPACE = "kbootstrap-renewal"
OFFERS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
"""The API path that hosts read without credentials. RBAC allows only a list that selects one ConfigMap by its name."""


@dataclass(frozen=True, slots=True)
class RenewalObjects(ApiFact[Items | None]):
    """The objects in the renewal's namespace, with their kinds; None if the API did not list them."""

    @property
    def requests(self) -> Sequence[ApiRequest]:
        rbac = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"
        return ApiRequest(OFFERS), ApiRequest(f"{rbac}/roles"), ApiRequest(f"{rbac}/rolebindings")

    def value(self, responses: Sequence[ApiResponse]) -> Items | None:
        if not all_ok(responses):
            return None
        return [{**item, "kind": one.body["kind"].removesuffix("List")} for one in responses for item in one.items]
