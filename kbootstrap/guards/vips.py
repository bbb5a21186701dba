"""Hand a host's virtual IPs over to another host before work on it, so that clients barely notice."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from ipaddress import IPv4Address

from kbootstrap.components.endpoint.fitness import ALIVE_SCRIPT, USEFUL_SCRIPT
from kbootstrap.components.endpoint.handover import drain_vips
from kbootstrap.components.endpoint.keepalived import UNIT as KEEPALIVED
from kbootstrap.errors import Advice, CheckFailed
from kbootstrap.guards.context import GuardContext
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all
from kbootstrap.waiting import poll

TAKEOVER_SECONDS = 10.0
"""The timeout for other hosts to take over all virtual IPs. A VRRP handover takes 0.1 to 0.65 s (measured)."""

PAUSE_SECONDS = 0.5

ACTIVE = sh(t"systemctl is-active --quiet {KEEPALIVED}")
CAN_TAKE_VIP = sh(t"{ACTIVE} && {ALIVE_SCRIPT} && {USEFUL_SCRIPT}")
"""A command that succeeds if the host is able to take over a virtual IP."""

LIST_ADDRESSES = sh(t"ip -4 -oneline address")
NOT_DRAINED = "not-drained"


def any_can_take_vip(others: Mapping[str, Connection]) -> bool:
    """Whether any of these hosts is able to take over a virtual IP now."""
    return any(on_all(others, lambda _name, host: host.run(CAN_TAKE_VIP).ok).values())


@contextmanager
def vips_moved(ctx: GuardContext) -> Iterator[None]:
    """Move all virtual IPs off the host. If the `with` block fails, the host takes none until its next run or reboot.

    Does nothing if no other host may hold them. Raises CheckFailed, before any change, if none of the other hosts
    is able to take them over.
    """
    holders = ctx.cluster.vip_hosts
    if ctx.host not in holders or len(holders) == 1 or not ctx.connection.run(ACTIVE).ok:
        yield
        return
    others = ctx.connections_to(host for host in holders if host != ctx.host)
    if not any_can_take_vip(others):
        raise CheckFailed(
            "no other host can take over this host's virtual IPs",
            host=ctx.host.name,
            hint=Advice("{} shows what is wrong with the others; this host keeps serving its virtual IPs", "status"),
        )
    held = _held_vips(ctx.cluster.vips, ctx.connection)
    # One command: the drained VIPs serve nobody until keepalived stops, so another round trip would add to the outage.
    drain = sh(t"{drain_vips(ctx.cluster.with_vips6(held))} || echo {NOT_DRAINED}; ") if held else Script()
    stopped = ctx.connection.run(sh(t"{drain}systemctl stop {KEEPALIVED}")).require("could not stop keepalived")
    if NOT_DRAINED in stopped.text:
        ctx.note("nft is not available: requests in flight when the virtual IP moved have failed")
    if not _wait_for_takeover(ctx, others):
        ctx.connection.run(sh(t"systemctl start {KEEPALIVED}")).require("could not start keepalived again")
        raise CheckFailed(
            f"the other hosts did not take over all virtual IPs within {TAKEOVER_SECONDS * ctx.scale:.0f} s",
            host=ctx.host.name,
            hint=f"on those hosts: journalctl -u {KEEPALIVED} -n 50; this host keeps serving: keepalived runs again",
        )
    yield
    ctx.connection.run(sh(t"systemctl start {KEEPALIVED}")).require("could not start keepalived again")


def _held_vips(vips: tuple[IPv4Address, ...], host: Connection) -> frozenset[IPv4Address]:
    """Return the virtual IPs that a host holds."""
    output = host.run(LIST_ADDRESSES).require("could not list the host's IP addresses").text
    return frozenset(vip for vip in vips if f" {vip}/32 " in output)


def _wait_for_takeover(ctx: GuardContext, others: dict[str, Connection]) -> bool:
    """Wait until every virtual IP is on one of the other hosts. Return False on timeout."""

    def moved() -> bool:
        held = on_all(others, lambda _name, host: _held_vips(ctx.cluster.vips, host))
        return frozenset(ctx.cluster.vips) <= frozenset().union(*held.values())

    return poll(moved, TAKEOVER_SECONDS * ctx.scale, PAUSE_SECONDS)
