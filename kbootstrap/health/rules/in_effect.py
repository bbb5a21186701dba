"""Report what is in effect in place of what kbootstrap has set up."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence

from kbootstrap.errors import Advice, Problem
from kbootstrap.grouping import named
from kbootstrap.health.advice import RESTORE_DRIFT
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings


def other_networks(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes whose pods are not set up by flannel's CNI file. `up` leaves later files alone, as Multus needs."""
    for host, other in status.in_effect.other_networks.items() if status.in_effect else ():
        if not other.file and status.host_runtimes[host].faults:
            continue  # flannel's own fault, which `up` repairs
        facts, steps = [], []
        if other.file:
            facts.append(f"containerd uses {other.file} in place of flannel's configuration")
            steps.append(f"unless it is meant to be used, on the host: `mv {shlex.quote(other.file)} /root/`")
        if other.pods:
            pods = named(f"{name} ({address})" for name, address in other.pods.items())
            facts.append(f"pods have addresses outside of its pod CIDR {other.cidr}: {pods}")
            steps.append("delete those pods, so that their successors get new addresses")
        yield Problem.of(host, "pod-network-overridden", "; ".join(facts), "; then ".join(steps))


def detours(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes whose kernel does not choose flannel's routes."""
    for host, detour in status.in_effect.detours.items() if status.in_effect else ():
        fate = f"leave through {named(detour.interfaces)}" if detour.interfaces else "are discarded"
        cause = f"its policy routing rules are {named(map(repr, detour.rules))}" if detour.rules else "a narrower route"
        what = f"its packets for {named(detour.targets)} {fate}, although flannel's routes exist: {cause}"
        advice = (
            "exempt the pod and Service CIDRs in what has added that, such as a VPN; on the host, `ip route get"
            f" {detour.address}` shows the choice, and ip route show table all the routes"
        )
        yield Problem.of(host, "route-overridden", what, advice)


def foreign_api_endpoints(status: Status, _: Settings) -> Iterator[Problem]:
    """Report addresses that an apiserver advertises to pods, and that the inventory does not know."""
    if (effect := status.in_effect) and effect.foreign_api_endpoints:
        what = (
            f"pods send a share of their API requests to {named(effect.foreign_api_endpoints)}, no control-plane host"
        )
        advice = "if a former control-plane host still runs there, stop its apiserver; otherwise update the inventory"
        if hosts := [host for host in effect.unadvertised if host in status.units.ready_apiservers]:
            what += f", and none to {named(hosts)}"
            advice = Advice(f"check --advertise-address of the apiserver on {hosts[0]}; {{}} restores its unit", "up")
        yield Problem.of("Service kubernetes", "api-endpoints-wrong", what, advice)


def changed_objects(status: Status, _: Settings) -> Iterator[Problem]:
    """Report core objects that were edited."""
    if status.in_effect and status.runs.lock is None and (changed := status.in_effect.changed_objects):
        what = named(f"{name} ({', '.join(fields)})" for name, fields in changed.items())
        yield Problem.of(
            "kube-system", "core-objects-changed", f"objects changed since the last `up`: {what}", RESTORE_DRIFT
        )


def suspect_filters(status: Status, hosts: Iterable[str]) -> str:
    """Describe the filters of hosts between which packets are lost."""
    filters = status.in_effect.filters if status.in_effect else {}
    return describe_filters({host: filters.get(host, ()) for host in hosts})


def describe_filters(filters: Mapping[str, Sequence[str]]) -> str:
    """Return a parenthesis with some of the hosts' chains that can drop packets; empty if there are none."""
    found = [f"{named(chains[:3])} on {host}" for host, chains in filters.items() if chains]
    return f" (nftables chains that can drop packets: {'; '.join(found[:3])})" if found else ""
