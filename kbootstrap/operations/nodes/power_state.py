"""Evidence that a host is on. Its absence proves nothing: behind a network partition, a host shows none either."""

import time
from collections.abc import Iterator

from kbootstrap.errors import CheckFailed
from kbootstrap.facts.network.reachability import PeerPort, PeerPorts
from kbootstrap.model.reference.ports import KUBELET
from kbootstrap.operations.nodes.out_of_service import read_node
from kbootstrap.workflows.guards.context import GuardContext
from kbootstrap.workflows.hosts.access import connect_unidentified
from kbootstrap.workflows.hosts.gather import gather_facts_over
from kbootstrap.workflows.hosts.power import expand_command, means_off, run_power_command

STATUS_SECONDS = 20.0
"""The timeout of `power.status`."""
RENEWAL_FRACTION = 0.3
"""The part of its lease's duration in which a kubelet renews it: a quarter, plus jitter and the request."""


def power_evidence(ctx: GuardContext) -> Iterator[str]:
    """Yield what `power.status` reports, unless that is "off" or the key is not set. Raises CommandFailed."""
    if template := ctx.cluster.settings.power.status:
        output = run_power_command(expand_command(template, ctx.host), STATUS_SECONDS * ctx.scale)
        if not means_off(output):
            yield f"`power.status` prints {output!r}"


def network_evidence(ctx: GuardContext) -> Iterator[str]:
    """Yield which control-plane hosts get a response from the kubelet's port; a refusal is one. Raises CheckFailed."""
    port = PeerPort(ctx.host.address, KUBELET)
    fact = PeerPorts((port,))
    seen = gather_facts_over(ctx.cluster, ctx.connections_to(ctx.cluster.control_planes), lambda _host: (fact,)).seen
    if not seen:
        raise CheckFailed(f"no control-plane host could test {port}", hint="check SSH access to them")
    if witnesses := [name for name, facts in seen.items() if facts[fact][port] != "blocked"]:
        yield f"{port} responds to {', '.join(witnesses)}"


def activity_evidence(ctx: GuardContext, *, login: bool) -> Iterator[str]:
    """Yield evidence from the network, from SSH if `login` is set, and last from the node's lease, which takes time."""
    _, before = read_node(ctx)
    due = time.monotonic() + before.lease_seconds * RENEWAL_FRACTION
    yield from network_evidence(ctx)
    if login and _can_log_in(ctx):
        yield "this machine can log in"
    if before.node and before.node.ready != "Unknown":
        time.sleep(max(0.0, due - time.monotonic()))
    if read_node(ctx)[1].renewed != before.renewed:
        yield "its kubelet renews the node's lease"


def _can_log_in(ctx: GuardContext) -> bool:
    with connect_unidentified(ctx.cluster, (ctx.host,)) as (connections, _):
        return bool(connections)
