"""A constant load of writes through the API, with the time and outcome of each."""

import json
import secrets
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from kbootstrap.facts.kubernetes.objects import object_path
from kbootstrap.kube.access import CLUSTER_CA, issue_credentials
from kbootstrap.kube.client import Client
from kbootstrap.kube.etcd import client_on
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.application import NAMESPACES, create_api
from kbootstrap.probes.cluster.cleanup import prefixes
from kbootstrap.probes.cluster.etcd_writes import COMMAND_SECONDS
from kbootstrap.probes.cluster.probing import USER
from kbootstrap.probes.ledger import ReadBack, build_ledger
from kbootstrap.probes.process import probing
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.spec import KEEP_ALIVE_CONNECTIONS, Probe, Spec, Target
from kbootstrap.transport.connection import Connection

RATE = 50.0
PROBE = "write-kept"
SECRET = json.dumps({"metadata": {"name": "{name}"}, "stringData": {"content": "x" * 1024}})
"""etcd stores Secrets encrypted, so their recorded changes do not compress: the worst case for storage."""


@dataclass(frozen=True, slots=True)
class Writer:
    """A client that creates RATE Secrets a second in its own namespace."""

    api: Client
    namespace: str
    recording: Recording

    @classmethod
    def create(cls, cluster: Cluster, connections: Mapping[str, Connection]) -> Writer:
        """Issue the client's certificate and create its namespace."""
        host = connections[cluster.control_planes[0].name]
        credentials = issue_credentials(host, CLUSTER_CA, USER, cluster.endpoint_host)
        api = create_api(Target(cluster.endpoint_host, cluster.settings.endpoint.port), credentials)
        name = f"writer-{secrets.token_hex(3)}"
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        api.apply(object_path(namespace), namespace, "writer")
        return cls(api, name, Recording((PROBE,)))

    @property
    def path(self) -> str:
        """The API path of the Secrets."""
        return f"{NAMESPACES}/{self.namespace}/secrets"

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Write during the `with` block, however slowly the cluster responds."""
        probe = Probe(
            PROBE,
            (Target(self.api.access.host, self.api.access.port),),
            self.path,
            KEEP_ALIVE_CONNECTIONS,
            body=SECRET,
            rate=RATE,
            slow_after=sys.maxsize,
            throttled=False,
        )
        with probing(Spec("", self.api.access.credentials, (probe,)), self.recording):
            yield

    def read_back(self) -> ReadBack:
        """Compare the acknowledged writes with the Secrets that exist."""
        return build_ledger(self.recording.samples().tracks).compare(set(self.api.names(self.path)), "the API")

    def delete(self, member: Connection) -> None:
        """Delete the Secrets directly from etcd, which is much faster than through the API, and then the namespace."""
        etcd = client_on([member], OWN.etcdctl, COMMAND_SECONDS, "the Secrets cannot be deleted")
        for prefix in prefixes(self.recording.samples().tracks):
            etcd.run("del", "--prefix", f"/registry/secrets/{self.namespace}/{prefix}")
        self.api.delete(f"{NAMESPACES}/{self.namespace}")
