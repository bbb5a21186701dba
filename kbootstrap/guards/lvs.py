"""Stop LVS from sending new connections to a control-plane host's proxy before the host goes down."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from kbootstrap.components.endpoint.lvs import FULL_WEIGHT, set_weight, virtual_server
from kbootstrap.facts.network.ipvs import VirtualServer
from kbootstrap.guards.context import GuardContext
from kbootstrap.shell import sh
from kbootstrap.transport.parallel import on_all

DRAIN_SECONDS = 5.0
"""How long open connections get to finish. Requests do; watches reconnect to another host."""


@contextmanager
def out_of_lvs(ctx: GuardContext) -> Iterator[None]:
    """Set the host's weight to 0 on every LVS director during the block. After a failure it stays 0 until `up` runs.

    Does nothing if keepalived has removed the host from the IPVS table, or if it is the only control-plane host.
    """
    lvs = ctx.cluster.lvs
    if lvs is None or not ctx.host.is_control_plane or len(ctx.cluster.control_planes) == 1:
        yield
        return
    table = virtual_server(ctx.cluster, lvs)
    _set_weight(ctx, table, 0)
    time.sleep(DRAIN_SECONDS)
    yield
    return_to_lvs(ctx)


def return_to_lvs(ctx: GuardContext) -> None:
    """Give a control-plane host its full weight on every LVS director that lists it."""
    if ctx.cluster.lvs is not None:
        _set_weight(ctx, virtual_server(ctx.cluster, ctx.cluster.lvs), FULL_WEIGHT)


def _set_weight(ctx: GuardContext, table: VirtualServer, weight: int) -> None:
    own = next(server for server in table.servers if server.address.startswith(f"{ctx.host.address}:"))
    known = sh(t"ipvsadm --save --numeric | grep -q -- '-a -t {table.address} -r {own.address} '")
    line = sh(t"! {known} || {set_weight(table.address, replace(own, weight=weight))}")
    directors = ctx.connections_to(ctx.cluster.load_balancers)
    on_all(directors, lambda _name, host: host.run(line).require("could not change the LVS director's IPVS table"))
