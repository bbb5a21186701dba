"""The cluster's ports in the host's own firewall, with `host: {firewall: manage}`.

The rules are derived from the table of ports. A run opens ports first and closes them last.
"""

from kbootstrap.components.context import HostContext
from kbootstrap.model.reference.openings import host_openings, manages_firewall
from kbootstrap.steps.firewall import REMOVE_RULES, ClosePorts, OpenPorts
from kbootstrap.steps.step import Step


def firewall(ctx: HostContext) -> list[Step]:
    """Open the ports that the inventory needs. Those that an earlier inventory needed stay open."""
    return [OpenPorts(host_openings(ctx.cluster, ctx.host))] if manages_firewall(ctx.cluster, ctx.host) else []


def firewall_cleanup(ctx: HostContext) -> list[Step]:
    """Close the ports that the inventory no longer needs, or all of them if it no longer manages the firewall."""
    if not manages_firewall(ctx.cluster, ctx.host):
        return [*REMOVE_RULES]
    return [ClosePorts(host_openings(ctx.cluster, ctx.host))]
