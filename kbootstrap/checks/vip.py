"""Check that each virtual IP has exactly one holder and is reachable."""

from collections.abc import Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address
from typing import Any

from kbootstrap.checks.check import ClusterCondition, ConditionFailure
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.reachability import PeerPort, PeerPorts
from kbootstrap.facts.network.vrrp import VrrpStates
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import sh

KEEPALIVED = "kube-endpoint-keepalived.service"
STATES = VrrpStates(KEEPALIVED)

MISSED_ADVERTS = 4
"""A backup that hears no master takes over the VIP after three intervals and part of a fourth (RFC 9568, 6.1)."""

_WITHOUT_VIP = (
    "if the network does not allow that (most clouds), build the cluster without a VIP: `kbootstrap reset`, which"
    " deletes all its data, then cluster: {endpoint: {mode: local}}, or with the provider's load balancer"
    " cluster: {endpoint: {address: …}}"
)


def vip_condition(cluster: Cluster) -> ClusterCondition | None:
    """Return the condition that each VIP has one holder and the API's is reachable; None if the cluster has no VIP."""
    if not cluster.vips:
        return None
    workers = [host for host in cluster.nodes if not host.is_control_plane]
    queried = (*cluster.vip_hosts, cluster.first_control_plane, *workers[:1])
    return ClusterCondition(
        {host.name: _needed_facts(cluster, host) for host in queried},
        partial(_evaluate, cluster),
        MISSED_ADVERTS * cluster.settings.keepalived.advert_interval,
    )


def has_address(vip: IPv4Address) -> Succeeds:
    """Return a fact: whether a host has the address, other than as a Service's external IP in IPVS mode."""
    return Succeeds(sh(t"ip -4 -oneline address show to {vip}/32 | grep -qv kube-ipvs0"))


def _needed_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    facts: list[Fact[Any]] = [has_address(vip) for vip in cluster.vips]
    if host in cluster.vip_hosts:
        facts.append(STATES)
    if host.is_node and (api := _api_port(cluster)):
        facts.append(PeerPorts((api,)))
    return facts


def _api_port(cluster: Cluster) -> PeerPort | None:
    endpoint = cluster.settings.endpoint
    return None if endpoint.vip is None else PeerPort(endpoint.vip, endpoint.port)


def _evaluate(cluster: Cluster, facts: Mapping[str, Facts]) -> ConditionFailure | None:
    candidates = [host.name for host in cluster.vip_hosts if host.name in facts]
    holders = {vip: [name for name in candidates if facts[name][has_address(vip)]] for vip in cluster.vips}
    for vip, names in holders.items():
        if len(names) > 1:
            return ConditionFailure(
                f"{', '.join(names)} all hold the VIP {vip}: they do not receive each other's VRRP packets",
                f"allow IP protocol 112 between them (`kbootstrap preflight` tests it); {_WITHOUT_VIP}",
            )
    # Until a host joins the election, it is unknown whether it can hear the holder.
    for name in candidates:
        if reason := _election_problem(facts[name]):
            # Each state query adds two lines to the journal.
            hint = f"on {name}: journalctl -u {KEEPALIVED} | grep -v Printing | tail -n 50"
            return ConditionFailure(f"keepalived on {name} {reason}", hint)
    for vip, names in holders.items():
        if not names and len(candidates) == len(cluster.vip_hosts):
            return ConditionFailure(
                f"no host holds the VIP {vip}",
                "check whether another machine uses the VIP's VRRP router id; `kbootstrap preflight` tests this",
            )
    api = _api_port(cluster)
    return None if api is None else _check_reachability(api, holders[api.address], facts)


def _election_problem(facts: Facts) -> str:
    status = facts[STATES]
    if status is None:
        return "is not running"
    states = sorted(set(status.states.values()) - {"MASTER", "BACKUP"})
    scripts = f" (failing: {', '.join(status.failing_scripts)})" if status.failing_scripts else ""
    return f"is in state {states[0]}{scripts}" if states else ""


def _check_reachability(api: PeerPort, holder: Sequence[str], facts: Mapping[str, Facts]) -> ConditionFailure | None:
    """Report hosts that cannot reach the VIP. Skip those that have the address, such as LVS real servers."""
    probe = PeerPorts((api,))
    others = (name for name, facts in facts.items() if probe in facts and not facts[has_address(api.address)])
    failed = [name for name in others if facts[name][probe][api] != "open"]
    if not failed:
        return None
    held = f", which {holder[0]} holds" if holder else ""
    return ConditionFailure(
        f"{', '.join(failed)} cannot connect to port {api.port} of the VIP {api.address}{held}",
        f"allow it in firewalls and port security (OpenStack: allowed address pairs); {_WITHOUT_VIP}",
    )
