"""Read the probes' writes back from each etcd member's local data, without consulting the other members."""

from collections.abc import Iterator, Mapping
from functools import partial

from kbootstrap.errors import CommandFailed
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.application import ProbeNamespace
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.probing import etcd_writes
from kbootstrap.workflows.probing.cleanup import etcd_prefix
from kbootstrap.workflows.probing.probing import Reader

READ_SECONDS = 60.0


def member_readers(cluster: Cluster, connections: Mapping[str, Connection]) -> dict[str, Reader]:
    """Return a function for each connected etcd member that lists the probes' writes in it, keyed by `etcd on HOST`."""
    return {
        f"etcd on {member.name}": partial(_read_names, connections[member.name], layout_of(cluster).etcdctl)
        for member in cluster.etcd_members
        if member.name in connections
    }


def _read_names(connection: Connection, etcdctl: str, stage: ProbeNamespace) -> Iterator[str]:
    """Yield the names of the objects and keys that the probes wrote, from one etcd member's local data."""
    for prefix in (etcd_prefix(stage), etcd_writes.prefix_of(stage)):
        command = f"{etcdctl} --command-timeout={READ_SECONDS:.0f}s get {prefix} --prefix --keys-only"
        result = connection.run(f"{command} --consistency=s", timeout=READ_SECONDS + 10)
        result.require("cannot read the etcd member's local data to check for lost writes")
        if result.truncated:
            raise CommandFailed("cannot check for lost writes: etcdctl's key list is too long", host=connection.name)
        yield from (line.removeprefix(prefix) for line in result.text.splitlines() if line.startswith(prefix))
