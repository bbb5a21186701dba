"""Order a rolling phase so that the leader goes last and leadership moves only once.

A virtual IP that returns within a minute costs more than a second move: a client that has reused a source port in
the meantime hits its old connection in TIME_WAIT, and never gets a response.
"""

from collections.abc import Callable, Mapping

from kbootstrap.components.binaries import LOCAL_BIN
from kbootstrap.components.control_plane.etcd import STATUS
from kbootstrap.components.endpoint.keepalived import CONFIG
from kbootstrap.engine.plan import Plan, move_hosts_last
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.etcd import EtcdStatus
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

QUERY_SECONDS = 15.0
"""The timeout for a leader query. A host that does not respond in time is not treated as the leader."""

_LEADS_CONTROLLERS = sh(
    t"holder=$({LOCAL_BIN / 'kubectl'} --request-timeout=5s --namespace=kube-system get lease kube-controller-manager"
    t' --output=jsonpath=\'{{.spec.holderIdentity}}\') && [ "${{holder%_*}}" = "$(hostname)" ]'
)


_HOLDS_VIP = sh(
    t"vips=$(sed -n 's|^ *\\([0-9.]*/32\\)$|\\1|p' {CONFIG}) && [ \"$vips\" ] &&"
    t' ip -4 -oneline address | grep -qF "$vips"'
)


def leads_etcd(connection: Connection, fact: EtcdStatus = STATUS) -> bool:
    """Whether the host's etcd member is the leader."""
    status = read_facts(connection, (fact,))[fact]
    return status is not None and status.member == status.leader


def leads_controllers(connection: Connection) -> bool:
    """Whether the host's controller-manager is the leader. A lease holder's identity starts with its hostname."""
    return connection.run(_LEADS_CONTROLLERS, timeout=QUERY_SECONDS).ok


def holds_vip(connection: Connection) -> bool:
    """Whether the host has a virtual IP now."""
    return connection.run(_HOLDS_VIP, timeout=QUERY_SECONDS).ok


LEADERS: Mapping[str, Callable[[Connection], bool]] = frozendict(
    {"etcd-leader": leads_etcd, "controllers-leader": leads_controllers, "vip-holder": holds_vip}
)
"""The leader checks, keyed by the names that playbooks use."""


def _leading(leads: Callable[[Connection], bool], connections: Mapping[str, Connection]) -> list[str]:
    results = on_all(connections, lambda _name, connection: leads(connection))
    return [host for host, yes in results.items() if yes]


def leaders_last(plan: Plan, connections: Mapping[str, Connection]) -> Plan:
    """Return the plan reordered so that each phase changes the current leader's host last.

    A phase's `last` names the kind of leader, e.g. `etcd-leader`. Only phases that disrupt several hosts query for it.
    """
    last = {}
    for phase in plan.playbook.phases:
        disrupted = [task.host for task in plan.tasks if task.phase == phase.phase and task.disrupts]
        if phase.last is not None and len(disrupted) > 1:
            last[phase.phase] = _leading(LEADERS[phase.last], {host: connections[host] for host in disrupted})
    return move_hosts_last(plan, last)
