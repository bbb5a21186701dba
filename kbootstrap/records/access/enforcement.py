"""Whether each apiserver enforces a revocation. One that has lost its etcd member authorizes from an old cache."""

import json
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kbootstrap.facts.curl import CURL
from kbootstrap.facts.fact import CommandFact, scaled
from kbootstrap.facts.kubernetes.api import with_credentials
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.records.access.issued import IssuedKubeconfig
from kbootstrap.transport.connection import Connection

REVIEWS = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
_TIMED_OUT = "curl exited with 28"


@dataclass(frozen=True, slots=True)
class StillAllowed(CommandFact[frozenset[str]]):
    """The IDs of the `records` whose binding the apiserver at `server` applies; all of them if it hangs.

    A review needs no etcd, and RBAC names the binding in its reason. An apiserver that does not listen allows nothing.
    """

    server: str
    records: tuple[IssuedKubeconfig, ...]

    @property
    def command(self) -> str:
        request = (
            f"--noproxy '*' --max-time {scaled(5)} --cacert {CA_CERTIFICATE} --cert /dev/fd/3 --request POST"
            f" --header 'Content-Type: application/json' https://{self.server}{REVIEWS}"
        )
        requests = (f"{request} --data {shlex.quote(json.dumps(review(record)))}" for record in self.records)
        return with_credentials(f'{CURL} --fail-early {" --next ".join(requests)} || echo "curl exited with $?"')

    def value(self, output: bytes) -> frozenset[str]:
        text = output.decode(errors="replace")
        return frozenset(
            record.id
            for record in self.records
            if _TIMED_OUT in text or f'allowed by ClusterRoleBinding \\"{record.object_name}\\"' in text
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
