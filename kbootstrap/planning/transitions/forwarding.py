"""The warning about a change of how the load balancers forward connections to the API."""

from collections.abc import Mapping, Sequence
from typing import Any

from kbootstrap.components.endpoint import nginx
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.ipvs import VirtualServers
from kbootstrap.facts.system.units import UnitState
from kbootstrap.model.cluster import Cluster, Host

_NGINX = "Nginx"
_PROXY = UnitState(nginx.UNIT)


def forwarding_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `warn_of_new_forwarding` needs from a host."""
    return (VirtualServers(), _PROXY) if host.is_load_balancer and cluster.settings.endpoint.vip else ()


def warn_of_new_forwarding(cluster: Cluster, facts: Mapping[str, Facts], emit: Sink) -> None:
    """Warn of the outage while the load balancers and the control-plane hosts change their method, one after the other.

    No order avoids it: `dr` and `tunnel` need the VIP on a control-plane host, and `nat` fails while it is there.
    """
    endpoint, wanted = cluster.settings.endpoint, _describe(cluster.lvs.method) if cluster.lvs else _NGINX
    address, former = f"{endpoint.vip}:{endpoint.port}", set()
    for of_host in (of_host for name, of_host in facts.items() if forwarding_facts(cluster, cluster.host(name))):
        if table := next((server for server in of_host[VirtualServers()] if server.address == address), None):
            former |= {_describe(server.method) for server in table.servers}
        elif of_host[_PROXY].active == "active":
            former.add(_NGINX)
    if others := sorted(former - {wanted}):
        effect = f"open connections to {address} end, and new ones may fail until all of these hosts have changed"
        change = f"the load balancers and the control-plane hosts change from {' and '.join(others)} to {wanted}"
        emit(Note(f"{change}: {effect}; pods keep running", level="warning"))


def _describe(method: str) -> str:
    return f"LVS with `method: {method}`"
