"""`node replace`: replace a lost host with a freshly installed machine."""

from collections.abc import Mapping

from kbootstrap.engine.lock import Owner
from kbootstrap.engine.plan import Plan
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.converge import Goal, converge
from kbootstrap.workflows.converge.playbooks import builtin
from kbootstrap.workflows.guards.scene import Scene
from kbootstrap.workflows.hosts.etcd import take_out
from kbootstrap.workflows.nodes.corruption import writable_case
from kbootstrap.workflows.nodes.departure import depart
from kbootstrap.workflows.nodes.forgotten import forget_nodes
from kbootstrap.workflows.nodes.judgement import Case
from kbootstrap.workflows.nodes.volumes import recreate_claims


def replace(cluster: Cluster, case: Case, emit: Sink) -> Plan:
    """Remove the lost host from the cluster, then run `up` to add the new machine. Running it again resumes.

    Validates again once the hosts are locked, and raises PreflightFailed before anything is changed.
    """
    order = case.order

    def remove_old(cluster: Cluster, connections: Mapping[str, Connection], owner: Owner) -> Cluster:
        now = writable_case(cluster, connections, {}, order, emit)
        serving = now.serving(connections)
        for name in now.alive:
            depart(Scene(cluster, cluster.host(name), serving, owner.run, emit, order.allowed), connections)
            del serving[name]
        if any(cluster.host(name).is_etcd for name in order.names):
            take_out(cluster, connections, (), emit)
        forget_nodes(cluster, connections, now.forgotten(cluster), emit)
        recreate_claims(cluster, serving, now.lost, emit)
        return cluster

    return converge(
        cluster, Goal(builtin("up"), limit=case.limit(cluster)), emit, command=order.command, before=remove_old
    )
