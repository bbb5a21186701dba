"""Drills with packet loss or delay between the etcd leader and the other members."""

from kbootstrap.components.control_plane import etcd
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.model.losses import nothing
from kbootstrap.drills.model.measure import READS, WRITES, outage
from kbootstrap.drills.model.prerequisites import quorum_to_spare
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Host
from kbootstrap.shell import Script, heredoc, sh

TABLE = "kbootstrap_drill_loss"

LOST_PERCENT = 10
"""Packet loss in each direction: far worse than any usable network."""
DELAY_MS = 60
"""Delay in each direction, roughly coast to coast; etcd's election timeout of 500 ms tolerates it."""
JITTER_MS = 10

FAULT_SECONDS = 15.0


def loss_script(peers: list[str], port: int) -> Script:
    """Return the script that drops a share of the packets to and from the other etcd members."""
    addresses, chance = ", ".join(peers), f"numgen random mod 100 < {LOST_PERCENT} drop"
    rules = f"""\
table ip {TABLE} {{
  chain inbound {{
    type filter hook prerouting priority -500;
    ip saddr {{ {addresses} }} tcp dport {port} {chance}
    ip saddr {{ {addresses} }} tcp sport {port} {chance}
  }}
  chain outbound {{
    type filter hook postrouting priority 500;
    ip daddr {{ {addresses} }} tcp dport {port} {chance}
    ip daddr {{ {addresses} }} tcp sport {port} {chance}
  }}
}}
"""
    return sh(t"nft --file - {heredoc('END_OF_RULES', rules)}")


REMOVE_LOSS = sh(t"nft delete table ip {TABLE} 2>/dev/null || true")
"""Script that removes the packet loss."""


def _loss(ctx: DrillContext) -> Fault:
    leader = ctx.etcd_leader
    if not ctx.connections[leader.name].run(sh(t"command -v nft")).ok:
        raise NotPossible(f"nft (nftables), which this drill uses to drop packets, is not installed on {leader.name}")
    peers = [str(member.address) for member in ctx.cluster.etcd_members if member != leader]
    return Fault(
        title=f"{LOST_PERCENT} % of the packets between etcd on {leader.name} and the other members are lost",
        hosts=(leader.name,),
        inject={leader.name: sh(t"{REMOVE_LOSS}\n{loss_script(peers, etcd.PEER_PORT)}")},
        undo={leader.name: REMOVE_LOSS},
        seconds=FAULT_SECONDS,
    )


def _delay(ctx: DrillContext) -> Fault:
    leader = ctx.etcd_leader
    interface = _interface(ctx, leader)
    return Fault(
        title=f"all packets from {leader.name} are delayed by {DELAY_MS} ms",
        hosts=(leader.name,),
        inject={leader.name: sh(t"tc qdisc replace dev {interface} root netem delay {DELAY_MS}ms {JITTER_MS}ms")},
        undo={leader.name: sh(t"tc qdisc delete dev {interface} root 2>/dev/null || true")},
        seconds=FAULT_SECONDS,
    )


def _interface(ctx: DrillContext, host: Host) -> str:
    """Return the name of the host's interface. Raises NotPossible if it has a custom qdisc or netem is missing."""
    connection = ctx.connections[host.name]
    interface = read_facts(connection, (Identity(),))[Identity()].interface_of(host.address)
    if interface is None:
        raise NotPossible(f"cannot delay packets: no interface of {host.name} has the address {host.address}")
    # A zero delay on the loopback interface tests whether the kernel supports netem.
    result = connection.run(sh(t"tc qdisc add dev lo root netem delay 0ms && tc qdisc delete dev lo root"))
    if not result.ok:
        raise NotPossible(f"the kernel of {host.name} cannot delay packets: {result.errors or result.text}")
    queue = connection.run(sh(t"tc qdisc show dev {interface.name} root")).text
    if queue and not any(kind in queue for kind in ("noqueue", "fq_codel", "pfifo_fast", " mq ")):
        raise NotPossible(f"cannot delay packets: {interface.name} of {host.name} has a custom qdisc: {queue}")
    return interface.name


LOSS = Drill(
    name="network-loss",
    title="The network between etcd's leader and the other members loses packets",
    loses=nothing,
    budget=lambda _cluster: (outage("reads", 2, *READS), outage("writes", 2, *WRITES)),
    prepare=_loss,
    needs=quorum_to_spare,
)

DELAY = Drill(
    name="network-delay",
    title="The network of the etcd leader is slow",
    loses=nothing,
    budget=lambda _cluster: (outage("reads", 2, *READS), outage("writes", 2, *WRITES)),
    prepare=_delay,
    needs=quorum_to_spare,
)
