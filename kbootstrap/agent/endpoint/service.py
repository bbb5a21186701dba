"""nftables rules for the `kubernetes` Service.

kube-proxy uses a failed apiserver until its lease ends, so these rules take precedence while one is excluded. They
expire unless they are renewed: an agent that fails leaves the Service to kube-proxy.
"""

from collections.abc import Collection, Mapping, Sequence

from kbootstrap.agent.endpoint.config import TABLE

RENEW_SECONDS = 20
NO_RULES = f"add table ip {TABLE}\ndelete table ip {TABLE}\n"


def service_rules(
    services: Sequence[str], ports: Mapping[str, str], chosen: Sequence[str], closed: Collection[str]
) -> str:
    """Return nft's input that sends new connections to the `chosen` apiservers, and resets those to `closed` ones."""
    if len(chosen) == len(ports):
        return NO_RULES
    port, match = ports[chosen[0]], "ip daddr @service tcp dport 443"
    targets = ", ".join(f"{index} : {address}" for index, address in enumerate(chosen))
    dnat = f"dnat to numgen random mod {len(chosen)} map {{ {targets} }} : {port}"
    lines = [
        f"table ip {TABLE} {{",
        f"set service {{ type ipv4_addr; timeout {3 * RENEW_SECONDS}s; elements = {{ {', '.join(services)} }}; }}",
        f"chain nat-prerouting {{ type nat hook prerouting priority -110; {match} {dnat}; }}",
        # With kube-proxy's mark for masquerading, as the source address was chosen for the Service's route.
        f"chain nat-output {{ type nat hook output priority -110; {match} meta mark set meta mark | 0x4000 {dnat}; }}",
    ]
    if dead := ", ".join(address for address in closed if address not in chosen):
        reset = f"ct original ip daddr @service ip daddr {{ {dead} }} tcp dport {port} reject with tcp reset"
        for hook in ("input", "forward", "output"):
            lines.append(f"chain filter-{hook} {{ type filter hook {hook} priority -10; {reset}; }}")
    return NO_RULES + "\n".join(lines) + "\n}\n"
