"""Whether each apiserver enforces a revocation. One that has lost its etcd member authorizes from an old cache."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kbootstrap.facts.kubernetes.api import ApiFact
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.kube.requests import ApiRequest, ApiResponse
from kbootstrap.model.cluster import Cluster
from kbootstrap.records.access.issued import IssuedKubeconfig
from kbootstrap.transport.connection import Connection

REVIEWS = "/apis/authorization.k8s.io/v1/subjectaccessreviews"


@dataclass(frozen=True, slots=True)
class StillAllowed(ApiFact[frozenset[str]]):
    """The IDs of the `records` whose binding the apiserver at `server` applies; all of them if it hangs.

    A review needs no etcd, and RBAC names the binding in its reason. An apiserver that does not listen allows nothing.
    """

    server: str
    records: tuple[IssuedKubeconfig, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        bodies = (json.dumps(review(record)) for record in self.records)
        server = f"https://{self.server}"
        return [ApiRequest(REVIEWS, "POST", body, seconds=5, server=server, repeats=False) for body in bodies]

    def value(self, responses: Sequence[ApiResponse]) -> frozenset[str]:
        hangs = any(response.is_late for response in responses)
        reasons = " ".join(one.body["status"].get("reason", "") for one in responses if one.ok)
        return frozenset(
            record.id
            for record in self.records
            if hangs or f'allowed by ClusterRoleBinding "{record.object_name}"' in reasons
        )


def review(record: IssuedKubeconfig) -> dict[str, object]:
    """Return a SubjectAccessReview of a request that the kubeconfig's binding allows."""
    attributes = {"verb": "impersonate", "resource": "users", "name": record.impersonated_user}
    spec = {"user": record.subject, "resourceAttributes": attributes}
    return {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}


def still_allowed(
    cluster: Cluster, control_planes: Mapping[str, Connection], revoked: Sequence[IssuedKubeconfig]
) -> dict[str, frozenset[str]]:
    """Return the hosts whose apiserver may still accept some of the `revoked` kubeconfigs, with their IDs."""
    if not revoked:
        return {}
    queries = {
        host.name: StillAllowed(f"{host.address}:{cluster.apiserver_port}", tuple(revoked))
        for host in cluster.control_planes
    }
    host_facts = gather_facts_over(cluster, control_planes, lambda host: (queries[host.name],)).seen
    return {name: allowed for name, facts in host_facts.items() if (allowed := facts[queries[name]])}
