"""Write directly to etcd, bypassing the API servers, to measure what etcd clients see when a member is lost.

The writes use etcd's JSON gateway on the client port, which requires a client certificate. The keys are attached to a
lease, so they expire even if this machine dies.
"""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager

from kbootstrap.components.control_plane.etcd import CLIENT_PORT
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.kube.access import ETCD_CA, issue_credentials
from kbootstrap.kube.etcd import EtcdClient, client_on
from kbootstrap.kube.tls import Credentials
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.kubeadm import ApiserverFile
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.probes.application import PREFIX, ProbeNamespace
from kbootstrap.probes.cluster.routes import LOOPBACK, TUNNEL_RATE, Routes
from kbootstrap.probes.kinds import ETCD_WRITE
from kbootstrap.probes.spec import Probe, Target
from kbootstrap.transport.connection import Connection

CLIENT = CertificateSpec("kbootstrap-probe", client=True)
SERVER_NAME = "localhost"
"""Every member's certificate has this name, so one set of credentials works for all."""

PUT = "/v3/kv/put"
KEEP_ALIVE_CONNECTIONS = 2
"""Persistent connections per member: while one waits for a response, the next request uses another."""

LEASE_SECONDS = 7200
"""Longer than any drill. The keys of a killed drill expire after this time, or are deleted by the next probe run."""

COMMAND_SECONDS = 10.0

_GRANTED = re.compile(r"lease ([0-9a-f]+) granted")


def prefix_of(stage: ProbeNamespace) -> str:
    """The etcd key prefix under which the direct-write probe puts its keys."""
    return f"/{stage.namespace}/"


@contextmanager
def grant_lease(etcd: EtcdClient, emit: Sink) -> Iterator[int]:
    """Delete the etcd keys of killed probe runs, then yield a new lease's ID. The lease and its keys go on exit.

    The caller holds the cluster lock, so no other run is probing. Raises CommandFailed if no member responds.
    """
    etcd.run("del", "--prefix", f"/{PREFIX}-")
    output = etcd.run("lease", "grant", str(LEASE_SECONDS))
    granted = _GRANTED.search(output)
    if granted is None:
        raise CommandFailed("etcd did not grant a lease for the write probe's keys", output=output)
    try:
        yield int(granted[1], 16)
    finally:
        try:
            etcd.run("lease", "revoke", granted[1])
        except KbootstrapError as error:
            emit(Note(f"the keys of {ETCD_WRITE} could not be deleted, and will expire: {error}"))


def write_targets(cluster: Cluster, routes: Routes, hurt: Collection[str]) -> list[Target]:
    """Return the etcd members for the probe to write to: those outside `hurt`, the fault's hosts, or else all.

    A host that loses power also loses its SSH connection, so it is used only if it is directly reachable.
    """
    members = [member for member in cluster.etcd_members if member.name in routes.connections]
    unaffected = [member for member in members if member.name not in hurt]
    targets = [routes.to_member(member, CLIENT_PORT, lasting=bool(unaffected)) for member in unaffected or members]
    return [target for target in targets if target is not None]


def credentials(connection: Connection) -> Credentials:
    """Issue a client certificate with the etcd CA on a control-plane host. Raises CommandFailed."""
    return issue_credentials(connection, ETCD_CA, CLIENT, SERVER_NAME)


def apiserver_credentials(connection: Connection) -> Credentials:
    """Read the client certificate of another tool's apiserver: the key of its etcd CA may be on no such host."""
    files = [ApiserverFile(f"etcd-{name}file") for name in ("ca", "cert", "key")]
    facts = read_facts(connection, files)
    ca, certificate, key = (facts[file].decode() for file in files)
    if not (ca and certificate and key):
        raise CommandFailed("the apiserver's client certificate for etcd cannot be read", host=connection.name)
    return Credentials(SERVER_NAME, ca, certificate, key)


def probe(targets: Sequence[Target], client: Credentials, stage: ProbeNamespace, lease: int, rate: float) -> Probe:
    """A probe that puts a new key with each request, rotating through the members."""
    tunnelled = any(target.host == LOOPBACK for target in targets)
    return Probe(
        ETCD_WRITE,
        tuple(targets),
        PUT,
        connections=KEEP_ALIVE_CONNECTIONS,
        body=json.dumps({"key": "{key}", "value": "MQ==", "lease": str(lease)}),
        rate=min(rate, TUNNEL_RATE) if tunnelled else rate,
        prefix=prefix_of(stage),
        credentials=client,
    )


def etcd_client(cluster: Cluster, connections: Mapping[str, Connection], hurt: Collection[str] = ()) -> EtcdClient:
    """Return a client on the connected etcd hosts. Those in `hurt`, where a fault will be injected, are tried last."""
    members = sorted(cluster.etcd_members, key=lambda member: member.name in hurt)
    hosts = [connections[member.name] for member in members if member.name in connections]
    return client_on(hosts, layout_of(cluster).etcdctl, COMMAND_SECONDS, "an etcdctl command for the probes failed")
