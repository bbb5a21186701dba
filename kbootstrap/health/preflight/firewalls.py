"""Check that host firewalls allow the cluster's traffic, or that `up` can open them."""

from collections.abc import Callable, Iterator, Sequence
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.components.node.other_networks import BRIDGE
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network import firewalld
from kbootstrap.facts.network.firewall import Firewall, Packet
from kbootstrap.facts.network.ufw import Ufw
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.preflight.software import IS_MANAGED
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.openings import host_openings, manages_firewall, uses_ipv6
from kbootstrap.model.reference.ports import IP_PROTOCOLS, declared_ports
from kbootstrap.model.values.families import collapse_networks
from kbootstrap.shell import sh
from kbootstrap.steps.firewall import FACTS, RECORD, OpenPorts
from kbootstrap.steps.firewalld import needs_reload

_KEY = "host: {firewall: manage}"
_ALLOW = {
    "ufw": "ufw allow from $from",
    "firewalld": "for p in --permanent ''; do firewall-cmd $p --zone=trusted --change-source=$from; done",
}
"""Shell that accepts everything from the address `$from`, now and after a reboot."""
UFW_HAS_IPV6 = Succeeds(sh(t"grep -qiE '^IPV6=.?yes' /etc/default/ufw"))
"""Without this setting, ufw drops all IPv6 packets."""


def firewall_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_firewalls` and `is_yet_to_open` need."""
    managed = (*FACTS, *firewalld.PERMANENT, UFW_HAS_IPV6) if manages_firewall(cluster, host) else ()
    return (Ufw(), firewalld.ZONES, firewalld.POLICIES, firewalld.FirewalldFiles(), RECORD, IS_MANAGED, *managed)


def check_firewalls(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report the user's rules that block the cluster's traffic, and what keeps `up` from managing a firewall."""
    if facts[firewalld.ZONES] == {}:
        hint = "on the host: firewall-cmd --state; journalctl -u firewalld"
        yield Problem.of(host.name, "services-firewalld", "firewalld is running, but does not list its zones", hint)
        return
    strict = facts[firewalld.FirewalldFiles()].options.get("StrictForwardPorts", "no")
    if host.is_node and strict.lower() in ("yes", "true"):
        yield Problem.of(
            host.name,
            "services-firewalld",
            "firewalld has StrictForwardPorts, which rejects all traffic to Services",
            "on the host: set StrictForwardPorts=no in /etc/firewalld/firewalld.conf, then firewall-cmd --reload",
            warning=facts[IS_MANAGED],
        )
    active = _active_firewalls(cluster, host, facts)
    check = _check_managed if manages_firewall(cluster, host) else _check_unmanaged
    yield from check(cluster, host, facts, active)


def is_yet_to_open(cluster: Cluster, host: Host, facts: Facts) -> bool:
    """Whether the host has an active firewall in which `up` has ports to open, so that probing them proves nothing."""
    if not manages_firewall(cluster, host) or not _active_firewalls(cluster, host, facts):
        return False
    return OpenPorts(host_openings(cluster, host)).diff(facts, frozenset()) is not None


def _active_firewalls(cluster: Cluster, host: Host, facts: Facts) -> dict[str, Firewall]:
    own = facts[Identity()].interface_of(host.address)
    zones = firewalld.inbound_rules(facts, own.name if own else "", BRIDGE, cluster.settings.network.pods)
    return {name: rules for name, rules in (("ufw", facts[Ufw()]), ("firewalld", zones)) if rules is not None}


def _check_unmanaged(cluster: Cluster, host: Host, facts: Facts, active: dict[str, Firewall]) -> Iterator[Problem]:
    """A host that is already in a cluster only gets a warning, because the traffic may be allowed by other means;
    unless those are kbootstrap's rules, which `up` would now remove."""
    for name, rules in active.items():
        what = _describe_blocked(cluster, host, rules.blocks)
        drops_pods = host.is_node and cluster.settings.network.pod_cidrs and not rules.forwards_pods
        if not (what := what or ("forwarded traffic of pods" if drops_pods else "")):
            continue
        sources = collapse_networks([opening.source for opening in host_openings(cluster, host, outside=False)])
        listed = " ".join(str(source).removesuffix(f"/{source.max_prefixlen}") for source in sources)
        had_key = facts[RECORD].exists
        blocks = "would, without kbootstrap's rules, block" if had_key else "blocks"
        yield Problem.of(
            host.name,
            "services-firewall-blocks",
            f"its firewall ({name}) {blocks} traffic that the cluster needs: {what}",
            f"{'keep' if had_key else 'set'} {_KEY}, or on the host: for from in {listed}; do {_ALLOW[name]}; done",
            warning=facts[IS_MANAGED] and not had_key,
        )


def _check_managed(cluster: Cluster, host: Host, facts: Facts, active: dict[str, Firewall]) -> Iterator[Problem]:
    if not active:
        yield Problem.of(
            host.name,
            "services-no-firewall",
            f"has {_KEY}, but neither ufw nor firewalld is active: nothing is filtered",
            Advice("install one of them, run {}, allow SSH in it, and then enable it", "up"),
            warning=True,
        )
    for name, rules in active.items():
        if what := _describe_blocked(cluster, host, rules.denies):
            listing = "ufw status numbered" if name == "ufw" else "firewall-cmd --list-all-zones"
            yield Problem.of(
                host.name,
                "services-firewall-blocks",
                f"a rule in its firewall ({name}) denies traffic that the cluster needs: {what}",
                f"your rules come before kbootstrap's: delete that rule, or narrow it; on the host: {listing}",
                warning=facts[IS_MANAGED],
            )
    if "ufw" in active and host.address6 and uses_ipv6(cluster) and not facts[UFW_HAS_IPV6]:
        yield Problem.of(
            host.name,
            "services-firewall-blocks",
            "its firewall (ufw) drops all IPv6 traffic",
            "on the host: set IPV6=yes in /etc/default/ufw, then ufw reload",
            warning=facts[IS_MANAGED],
        )
    cidrs = cluster.settings.network.pod_cidrs if host.is_node else ()
    if pods := " ".join(str(cidr) for cidr in cidrs if firewalld.skips_policies(facts, BRIDGE, cidr)):
        yield Problem.of(
            host.name,
            "services-firewalld",
            "firewalld 2 forwards pod traffic only if the pod CIDR is in a zone, and kbootstrap changes no zone",
            f"on the host: for from in {pods}; do {_ALLOW['firewalld']}; done",
        )
    if needs_reload(facts) and (unsaved := firewalld.unsaved_objects(facts)):
        yield Problem.of(
            host.name,
            "services-firewalld",
            f"firewalld must be reloaded once, but runtime and permanent settings differ in: {', '.join(unsaved)}",
            "on the host: firewall-cmd --runtime-to-permanent keeps the first, firewall-cmd --reload the second",
        )
    client = facts[Identity()].ssh_client
    is_entry = host == (cluster.vip_hosts or cluster.control_planes)[0]
    if active and is_entry and cluster.settings_for(host).host.firewall_clients is None:
        yield Problem.of(
            host.name,
            "services-api-closed",
            "kbootstrap opens the API to the cluster alone, not to kubectl elsewhere or an external load balancer",
            f"list those in host: {{firewall_clients: [{client or 'ADDRESS'}/32]}}; an empty list ends this warning",
            warning=True,
        )


def _describe_blocked(cluster: Cluster, host: Host, is_blocked: Callable[[Packet], bool]) -> str:
    """Describe the required packets that are blocked; empty if none is."""
    if not (blocked := [(source, packet) for source, packet in required_packets(cluster, host) if is_blocked(packet)]):
        return ""
    source, packet = blocked[0]
    what = "VRRP" if packet.protocol == IP_PROTOCOLS["vrrp"] else f"{packet.protocol} port {packet.port}"
    return f"{what} from {source}{f' and {len(blocked) - 1} more' if len(blocked) > 1 else ''}"


def required_packets(cluster: Cluster, host: Host) -> Iterator[tuple[str, Packet]]:
    """Yield the packets that must reach the host, with their senders."""
    ports = [port for port in declared_ports(cluster.settings) if port.required and port.on.include(cluster, host)]
    for peer in cluster.hosts:
        for port in ports:
            if port.sources.include(cluster, peer) and peer != host:
                protocol = IP_PROTOCOLS.get(port.protocol, port.protocol)
                yield peer.name, Packet(IPv4Network(peer.address), protocol, port.number)
    if host.is_control_plane and host.is_node and cluster.settings.network.pod_cidrs:
        yield "pods", Packet(cluster.settings.network.pods, "tcp", cluster.apiserver_port)
