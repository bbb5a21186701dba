"""`node remove`: permanently remove hosts from the cluster and update the others."""

from collections.abc import Mapping

from kbootstrap.engine.lock import LockOwner, hold_lock
from kbootstrap.engine.plan import Plan
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.converge import PlaybookRequest, converge
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.guards.context import GuardContext
from kbootstrap.workflows.hosts.access import connect_reachable
from kbootstrap.workflows.hosts.etcd import remove_members
from kbootstrap.workflows.hosts.maintenance import end_maintenance
from kbootstrap.workflows.nodes.assessment import NodeAssessment
from kbootstrap.workflows.nodes.corruption import assess_and_disarm
from kbootstrap.workflows.nodes.decommissioning import decommission
from kbootstrap.workflows.nodes.deletion import delete_nodes
from kbootstrap.workflows.nodes.volumes import recreate_claims


def remove(cluster: Cluster, assessment: NodeAssessment, emit: Sink) -> Plan:
    """Remove the hosts one at a time, then run `up` to reconfigure the remaining hosts.

    If all etcd hosts are removed, etcd first moves to the control plane. Validates again once the hosts are locked,
    and raises PreflightFailed before changing them. Running it again resumes.
    """
    order = assessment.request
    rest = order.remaining_cluster(cluster)
    if (stacked := order.after_etcd_move(cluster)) is not cluster:
        cluster = stacked
        converge(
            cluster,
            PlaybookRequest(builtin_playbook("up"), limit=assessment.limit(cluster)),
            emit,
            command=order.command,
        )

    def remove_hosts(rest: Cluster, others: Mapping[str, Connection], owner: LockOwner) -> Cluster:
        with connect_reachable(cluster, order.hosts(cluster)) as (own, failures), hold_lock(own, owner):
            connections = {**others, **own}
            current = assess_and_disarm(cluster, connections, failures, order, emit)
            serving = current.serving(connections)
            for name in current.sequence:
                if name in own:
                    around = {**serving, name: own[name]}
                    ctx = GuardContext(cluster, cluster.host(name), around, owner.run, emit, order.allowed)
                    decommission(ctx, connections, graceful=not order.gone)
                    serving.pop(name, None)
                elif any(member.host == name for member in current.members):
                    remove_members(cluster, connections, {name}, emit)
        delete_nodes(rest, others, current.nodes_to_delete(cluster), emit)
        recreate_claims(rest, others, current.lost_claims, emit)
        end_maintenance(rest, others, order.names)
        return rest

    return converge(
        rest,
        PlaybookRequest(builtin_playbook("up"), limit=assessment.limit(rest)),
        emit,
        command=order.command,
        before=remove_hosts,
    )
