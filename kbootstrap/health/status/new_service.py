"""Test whether CoreDNS still learns of new objects.

After an outage of the API, each of its watches backs off for up to two minutes, while its pods stay ready.
"""

import json
import secrets
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import count

from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import KbootstrapError, Problem
from kbootstrap.facts.fact import read_fact
from kbootstrap.facts.kubernetes.dns import DnsEndpoints
from kbootstrap.facts.network.dns import NOERROR, ClusterDns, DnsResponse
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import heredoc, sh
from kbootstrap.transport.connection import Connection

LABEL = "kbootstrap-dns-check"


@contextmanager
def new_service_check(cluster: Cluster, connection: Connection) -> Iterator[Callable[[], list[Problem]]]:
    """Yield a check that creates a Service from a control-plane host, and queries each DNS pod for it.

    It passes if a policy rejects the objects. Its namespace is deleted at the end, with any of an interrupted run.
    """
    namespace, numbers = f"{LABEL}-{secrets.token_hex(4)}", count(1)

    def check() -> list[Problem]:
        name = f"try-{next(numbers)}"  # CoreDNS caches the absence of the last one
        objects = _objects(namespace, name, str(cluster.host(connection.name).address))
        apply = kubectl(sh(t"apply --server-side --filename=-"))
        if not connection.run_script(sh(t"{apply} {heredoc('END', f'{objects}\n')}")).ok:
            return []
        domain = f"{name}.{namespace}.svc.{cluster.settings.network.domain}"
        pods = (read_fact(connection, DnsEndpoints()) or {}).get(4)
        responses = read_fact(connection, ClusterDns(domain, cluster.dns_addresses[0], pods)) if pods else ()
        return stale_pods(responses)

    try:
        yield check
    finally:
        with suppress(KbootstrapError):
            connection.run_script(kubectl(sh(t"delete namespaces --selector={LABEL} --wait=false")))


def stale_pods(responses: Iterable[DnsResponse]) -> list[Problem]:
    """Report the DNS pods that answer a query for a new Service with an error."""
    stale = sorted({response.node for response in responses if response.node and response.rcode not in (None, NOERROR)})
    what = f"its pods on {named(stale)} do not resolve a new Service"
    hint = f"kubectl -n kube-system rollout restart {DNS_WORKLOADS}; their logs show why they lost the API"
    return [Problem.of("CoreDNS", "dns-stale", what, hint)] if stale else []


def _objects(namespace: str, name: str, address: str) -> str:
    """Return a headless Service, which resolves only if the watches of all three kinds work."""
    metadata = {"name": name, "namespace": namespace, "labels": {"kubernetes.io/service-name": name}}
    ports = [{"port": 1}]
    items = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": {LABEL: ""}}},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"clusterIP": "None", "ports": ports}},
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": metadata,
            "addressType": "IPv4",
            "endpoints": [{"addresses": [address], "conditions": {"ready": True}}],
            "ports": ports,
        },
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
