"""`node replace`: replace a lost host with a freshly installed machine."""

from collections.abc import Mapping

from kbootstrap.engine.lock import LockOwner
from kbootstrap.engine.plan import Plan
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.converge import PlaybookRequest, converge
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.guards.context import GuardContext
from kbootstrap.workflows.hosts.etcd import remove_members
from kbootstrap.workflows.hosts.maintenance import end_maintenance
from kbootstrap.workflows.nodes.assessment import NodeAssessment
from kbootstrap.workflows.nodes.corruption import assess_and_disarm
from kbootstrap.workflows.nodes.decommissioning import decommission
from kbootstrap.workflows.nodes.deletion import delete_nodes
from kbootstrap.workflows.nodes.volumes import recreate_claims


def replace(cluster: Cluster, assessment: NodeAssessment, emit: Sink) -> Plan:
    """Remove the lost host from the cluster, then run `up` to add the new machine. Running it again resumes.

    Validates again once the hosts are locked, and raises PreflightFailed before anything is changed.
    """
    order = assessment.request

    def remove_old(cluster: Cluster, connections: Mapping[str, Connection], owner: LockOwner) -> Cluster:
        current = assess_and_disarm(cluster, connections, {}, order, emit)
        serving = current.serving(connections)
        for name in current.alive:
            decommission(
                GuardContext(cluster, cluster.host(name), serving, owner.run, emit, order.allowed), connections
            )
            del serving[name]
        if any(cluster.host(name).is_etcd for name in order.names):
            remove_members(cluster, connections, (), emit)
        delete_nodes(cluster, connections, current.nodes_to_delete(cluster), emit)
        recreate_claims(cluster, serving, current.lost_claims, emit)
        end_maintenance(cluster, connections, order.names)
        return cluster

    return converge(
        cluster,
        PlaybookRequest(builtin_playbook("up"), limit=assessment.limit(cluster), including=order.names),
        emit,
        command=order.command,
        before=remove_old,
    )
