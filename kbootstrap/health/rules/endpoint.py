"""Diagnose the API endpoint: its virtual IPs, load balancers and proxies."""

from collections.abc import Iterator, Sequence

from kbootstrap.agent.endpoint.health import RECOVERING
from kbootstrap.components.endpoint import edge, fitness, keepalived, nginx
from kbootstrap.errors import Advice, Problem
from kbootstrap.health.advice import RESTORE_FILES, guess
from kbootstrap.health.status.endpoint import describe_response
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings

_UNTRUSTED = Advice("the TLS handshake fails: {} repairs the certificates, or names the hosts whose CA differs", "up")


def unreachable_endpoint(status: Status, _: Settings) -> Iterator[Problem]:
    endpoint = status.endpoint
    if not endpoint.responded and not endpoint.failed:
        return
    if not endpoint.responded:
        yield Problem.of(
            endpoint.address,
            "endpoint-down",
            "no host gets a response from the API endpoint",
            f"see the problems above: etcd first, then the apiservers, then {nginx.UNIT} and {keepalived.UNIT}",
        )
        return
    for host, why in endpoint.failed.items():
        advice = RESTORE_FILES if status.has_damaged_files(host) else "check its network, and its proxy if any"
        if status.is_hung(host, nginx.UNIT):
            advice = status.restart_advice(host, nginx.UNIT)
        yield Problem.of(host, "endpoint-unreachable", f"cannot reach the API endpoint: {why}", advice)


def unreachable_endpoint6(status: Status, settings: Settings) -> Iterator[Problem]:
    for host, runtime in status.host_runtimes.items():
        if runtime.endpoint6 and not runtime.endpoint6.ok:
            holders = ", ".join(status.endpoint.vip_holders)
            yield Problem.of(
                host,
                "endpoint-ipv6-unreachable",
                f"cannot reach the API at its IPv6 VIP: {describe_response(runtime.endpoint6)}",
                Advice(
                    guess("a firewall; ")
                    + f"allow ICMPv6 and TCP port {settings.endpoint.port} over IPv6 on {holders};"
                    " {} checks the hosts' IPv6 addresses",
                    "preflight",
                ),
            )


def vip_holders(status: Status, _: Settings) -> Iterator[Problem]:
    if status.endpoint.vip:
        yield from _holder_problems(status, status.endpoint.vip, status.endpoint.vip_holders)


def other_vip_holders(status: Status, _: Settings) -> Iterator[Problem]:
    for vip, holders in status.endpoint.other_vips.items():
        yield from _holder_problems(status, vip, holders)


def _holder_problems(status: Status, vip: str, holders: Sequence[str]) -> Iterator[Problem]:
    if not holders and not status.hosts.unreachable:
        journal = f"on the keepalived hosts: journalctl -u {keepalived.UNIT} -n 50"
        advice = (
            journal
            if vip == status.endpoint.vip
            else Advice(f"if it is new in the inventory, {{}}; otherwise, {journal}", "up")
        )
        yield Problem.of(vip, "vip-unheld", "no host holds the VIP", advice)
    if len(holders) > 1:
        what = f"more than one host holds the VIP: {', '.join(holders)}"
        yield Problem.of(vip, "vip-split", what, _split_advice(status, holders))


def _split_advice(status: Status, holders: Sequence[str]) -> str:
    """Return the advice for a VIP on several hosts. A keepalived that hangs or was killed cannot remove it."""
    for host in holders:
        runtime = status.host_runtimes.get(host)
        if runtime and (runtime.vrrp is None or status.is_hung(host, keepalived.UNIT)):
            return f"keepalived does not respond on {host}; there: systemctl restart {keepalived.UNIT}"
    return guess(
        "VRRP (IP protocol 112) is blocked between them: check firewalls, and that no other cluster in this"
        " network has the same keepalived: {router_id: …}. If it was added by hand: `ip address delete`"
    )


def empty_ipvs_tables(status: Status, _: Settings) -> Iterator[Problem]:
    for entry in status.endpoint.forwarding:
        if entry.server is None and not any(service.host == entry.host for service in status.units.stopped):
            yield Problem.of(
                entry.host,
                "ipvs-empty",
                f"IPVS forwards nothing for {entry.address}",
                Advice("{} restores its table", "up"),
            )


def unused_apiservers(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report ready API servers that get no connections although no run is in progress."""
    ready = status.units.ready_apiservers
    advice = {
        "out": Advice("{} puts it back into rotation", "up"),
        "unready": guess(f"a firewall; open TCP port {settings.endpoint.port} between these hosts"),
    }
    for server in status.endpoint.unused_apiservers if status.runs.lock is None else ():
        if server.state in advice and server.reason != RECOVERING and server.server in ready:
            what = f"its apiserver is ready but gets no connections from {', '.join(server.hosts)}: {server.reason}"
            is_untrusted = server.state == "unready" and "[SSL:" in server.reason
            yield Problem.of(
                server.server, "apiserver-unused", what, _UNTRUSTED if is_untrusted else advice[server.state]
            )


def vrrp_fault(status: Status, host: str, failing_scripts: Sequence[str]) -> Problem:
    what = "keepalived is in FAULT and cannot take over the VIP"
    if not failing_scripts:
        return Problem.of(host, "vrrp-fault", what, status.restart_advice(host, keepalived.UNIT))
    if hung := [unit for unit in (nginx.UNIT, edge.UNIT) if status.is_hung(host, unit)]:
        advice = status.restart_advice(host, hung[0])
    elif fitness.PROXY_CHECKS.intersection(failing_scripts):
        advice = f"its nginx does not respond: on the host, restart {nginx.UNIT}, or {edge.UNIT} if it has that"
    else:
        advice = "it recovers automatically once its proxy reaches a ready apiserver and the host reaches its peers"
    return Problem.of(host, "vrrp-fault", f"{what}: its check {', '.join(failing_scripts)} fails", advice)
