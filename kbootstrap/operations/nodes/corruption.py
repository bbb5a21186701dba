"""The first step of replacing or removing a host under a CORRUPT alarm: making etcd accept writes again."""

from collections.abc import Collection, Mapping

from kbootstrap.components.control_plane.alarms import DISARM
from kbootstrap.events import Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.etcd import RETRY_HINT, query_members, remove_members


def disarm(cluster: Cluster, connections: Mapping[str, Connection], corrupt: Collection[str], emit: Sink) -> None:
    """Remove the diverged members of the `corrupt` hosts, and disarm the alarm. Draining a node needs writes."""
    remove_members(cluster, connections, corrupt, emit)
    host = next(member.host for member in query_members(cluster, connections) if member.is_healthy_voter)
    connections[host].run(DISARM).require("could not disarm etcd's CORRUPT alarm", hint=RETRY_HINT)
    emit(Note("etcd's CORRUPT alarm is disarmed"))
