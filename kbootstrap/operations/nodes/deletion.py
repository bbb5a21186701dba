"""Delete nodes and their pods from the API."""

from collections.abc import Collection, Mapping

from kbootstrap.components.cluster.kubectl import REQUEST_TIMEOUT
from kbootstrap.components.cluster.removed_nodes import refuse_script
from kbootstrap.events import Sink, reported_phase
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import joined, quote, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.timeouts import scale_assignment, scaled

_DELETE_PODS = sh(
    t"delete pods --all-namespaces --force --grace-period=0 --ignore-not-found --field-selector=spec.nodeName="
)


def delete_nodes(cluster: Cluster, connections: Mapping[str, Connection], names: Collection[str], emit: Sink) -> None:
    """Delete the Nodes of removed or replaced hosts, and their pods. Raises CommandFailed if the API is unreachable.

    Controllers do the same, but later: for minutes, the pods would count as running and new ones be scheduled there.
    """
    if not names:
        return
    api_host = next(host.name for host in cluster.control_planes if host.name in connections and host.name not in names)
    kubectl = sh(t"{layout_of(cluster).kubectl} --request-timeout={scaled(REQUEST_TIMEOUT)}s")
    delete = joined(
        (
            sh(t"{kubectl} delete node --ignore-not-found {name} && {kubectl} {_DELETE_PODS}{name}")
            for name in map(quote, names)
        ),
        " && ",
    )
    with reported_phase(emit, "given-up", api_host):
        result = connections[api_host].run(
            sh(t"for try in 1 2 3 4 5; do {{ {delete}; }} && exit; sleep 1; done; exit 1")
        )
        result.require("the nodes of the abandoned hosts cannot be deleted", hint="run the same command again")


def refuse_nodes(cluster: Cluster, connections: Mapping[str, Connection], names: Collection[str]) -> None:
    """Keep hosts that still have their keys from registering again. Raises CommandFailed."""
    api = next(connections[host.name] for host in cluster.control_planes if host.name in connections.keys() - {*names})
    result = api.run_script(sh(t"set -eu\n{scale_assignment(api.scale)}{refuse_script(names)}"))
    result.require("the API did not accept the policy that refuses the removed hosts")
