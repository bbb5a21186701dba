"""Drills that partition the VIP holder from the network, in one or both directions.

Only the drill's own SSH connection is exempt, so that the host can still be observed. ARP is blocked too, as it would
be if the host lost its link to the switch.
"""

from ipaddress import IPv4Address
from typing import Literal

from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill, Fault, Rule
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.model.losses import node_not_ready
from kbootstrap.drills.model.measure import READS, WRITES, detection_seconds, edge_outage, met_within, outage
from kbootstrap.drills.model.prerequisites import holder_to_spare
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import Script, heredoc, joined, sh

Direction = Literal["both", "inbound", "outbound"]

TABLE = "kbootstrap_drill"
"""The nftables table that holds the partition rules and nothing else."""

FAULT_SECONDS = 15.0
DETECTION_SECONDS = 3.0
HOLDER = "one VIP holder in the majority"
HOLDER_SECONDS = 20.0
"""The time for the partitioned host to notice. It is unreachable meanwhile in any case."""


def partition_rules(direction: Direction, interface: str, vip: IPv4Address | None, client: str, port: int) -> str:
    """Return the nftables rules that partition a host. `client` and `port` identify the drill's SSH connection; ARP
    with that client is allowed, except for the VIP.
    """
    hooks = {"both": ("ingress", "egress"), "inbound": ("ingress",), "outbound": ("egress",)}[direction]
    chains = "".join(_chain(hook, interface, vip, client, port) for hook in hooks)
    return f"table netdev {TABLE} {{\n{chains}}}\n"


def _chain(hook: str, interface: str, vip: IPv4Address | None, client: str, port: int) -> str:
    """Return an nftables chain that drops all but the drill's SSH, even keepalived's ARP, which bypasses IP hooks."""
    remote, local, port_field = ("saddr", "daddr", "dport") if hook == "ingress" else ("daddr", "saddr", "sport")
    rules = (
        f"ip {remote} {client} tcp {port_field} {port} accept",
        *((f"arp {local} ip {vip} drop",) if vip else ()),
        f"arp {remote} ip {client} accept",
    )
    lines = "".join(f"    {rule}\n" for rule in rules)
    return f"""\
  chain {hook} {{
    type filter hook {hook} device "{interface}" priority -500; policy drop;
{lines}  }}
"""


def _nft(rules: str, *options: str) -> Script:
    return sh(t"nft {(*options, '--file', '-')} {heredoc('END_OF_RULES', rules)}")


REMOVE_PARTITION = sh(t"nft delete table netdev {TABLE} 2>/dev/null || true")
"""Script that removes the partition."""


def partition_fault(ctx: DrillContext, host: Host, direction: Direction) -> Fault:
    """Build the fault that partitions a host. Raises NotPossible without kernel support or a known SSH client."""
    identity = read_facts(ctx.connections[host.name], (Identity(),))[Identity()]
    interface = identity.interface_of(host.address)
    if interface is None:
        raise NotPossible(f"cannot partition the host: no interface of {host.name} has the address {host.address}")
    if not identity.ssh_client:
        raise NotPossible(f"cannot exempt the drill's SSH session from the partition: {host.name} reports no source IP")
    rules = partition_rules(
        direction, interface.name, ctx.cluster.settings.endpoint.vip, identity.ssh_client, identity.ssh_port
    )
    result = ctx.connections[host.name].run_script(_nft(rules, "--check"))
    if not result.ok:  # the egress hook came with Linux 5.16
        raise NotPossible(f"{host.name} (Linux {identity.kernel}) cannot be partitioned with nft: {result.errors}")
    effect = {"both": "is partitioned", "inbound": "receives nothing", "outbound": "can send nothing"}[direction]
    return Fault(
        title=f"{host.name} {effect}",
        hosts=(host.name,),
        inject={host.name: joined((REMOVE_PARTITION, _nft(rules)))},
        undo={host.name: REMOVE_PARTITION},
        seconds=FAULT_SECONDS,
    )


def _one_holder(ctx: DrillContext) -> str | None:
    """Describe the new VIP holder once exactly one host, not the partitioned one, holds the VIP; None until then."""
    former: Host = ctx.holder
    if len(ctx.holders) != 1 or former.name in ctx.holders:
        return None
    return f"only {next(iter(ctx.holders))} has the VIP"


def _budget(cluster: Cluster) -> tuple[Rule, ...]:
    seconds = detection_seconds(cluster, DETECTION_SECONDS)
    return (
        outage("reads", seconds, *READS),
        outage("writes", seconds, *WRITES),
        *edge_outage(cluster, seconds),
        met_within(HOLDER, HOLDER_SECONDS),
    )


def _drill(name: str, title: str, direction: Direction) -> Drill:
    return Drill(
        name=name,
        title=title,
        loses=lambda cluster: node_not_ready(cluster, cluster.vip_hosts),
        budget=_budget,
        prepare=lambda ctx: partition_fault(ctx, ctx.replaceable_holder(), direction),
        conditions=lambda _cluster: (Condition(HOLDER, HOLDER_SECONDS, _one_holder),),
        needs=holder_to_spare,
    )


BOTH = _drill("partition", "The VIP holder is partitioned from the network", "both")
INBOUND = _drill("partition-inbound", "All inbound traffic of the VIP holder is dropped", "inbound")
OUTBOUND = _drill("partition-outbound", "All outbound traffic of the VIP holder is dropped", "outbound")
