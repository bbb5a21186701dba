"""Workarounds for software that interferes with the pod network: Docker, ufw, podman or an earlier Kubernetes."""

from ipaddress import IPv4Network, IPv6Network
from pathlib import PurePosixPath

from kbootstrap.components.binaries import OPT
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import delete_replaceable
from kbootstrap.steps.originals import SAVE_ORIGINAL

BRIDGE = "cni0"
FORWARDING = UNIT_DIRECTORY / "flanneld.service.d/forwarding.conf"
_HAS_OUR_FLANNELD = f"grep -qs {OPT}/ {UNIT_DIRECTORY}/flanneld.service"


def clean_cni_state(own: PurePosixPath, network: str) -> Command:
    """Clean up the CNI state of podman or an earlier Kubernetes installation.

    Otherwise containerd uses the first configuration by name, the bridge keeps its old address and accepts no pod,
    and the addresses of deleted pods stay allocated.

    Until the `own` configuration exists, pods would start in any other configured network, so a placeholder that starts
    no pod makes them wait. Configurations added later are taken as intentional. Once kbootstrap's flanneld is
    installed, the bridge and the addresses belong to running pods, even if `own` has been deleted.
    """
    directory, bridge, allocations = own.parent, f"/sys/class/net/{BRIDGE}", f"/var/lib/cni/networks/{network}"
    others = f"ls {directory} | LC_ALL=C awk '/[.](conf|conflist|json)$/"
    placeholder = f'{{"cniVersion": "1.0.0", "name": "{network}", "plugins": [{{"type": "waits-for-flannel"}}]}}'
    return Command(
        "move aside leftovers of another pod network",
        f'{SAVE_ORIGINAL}{others} && $0 < "{own.name}"\' | while read -r file; do'
        f" save_original {directory}/$file; rm {directory}/$file; done\n"
        f"[ ! -e {bridge} ] || ip link delete {BRIDGE}\n"
        f"{delete_replaceable(PurePosixPath(allocations))}\n"
        f"mkdir -p {directory}\n"
        f"echo '{placeholder}' >{own}",
        unless=f'[ -e {own} ] || {_HAS_OUR_FLANNELD} || [ -z "$({others}\'; ls -d {bridge} {allocations})" ]',
    )


def list_tables(*names: str) -> str:
    """Shell that prints the nftables tables with these names."""
    return f"nft list tables | grep -E ' ({'|'.join(names)})$'"


def delete_tables(*names: str) -> str:
    """Shell that deletes the nftables tables with these names."""
    return f"{list_tables(*names)} | while read -r _ family name; do nft delete table $family $name; done"


def delete_chains(names: str) -> str:
    """Shell that deletes all iptables rules that mention a chain matching the regular expression `names`."""
    return (
        "for family in iptables ip6tables; do\n"
        f"  ! $family-save | grep -qE '{names}' || $family-save | grep -vE '{names}' | $family-restore\n"
        "done"
    )


def allow_forwarding(pods: IPv4Network, pods6: IPv6Network | None = None) -> Command:
    """Accept forwarded pod traffic, which Docker and ufw drop in iptables. An nftables rule cannot override that.

    flanneld's unit recreates the rules at each boot. They carry a comment by which `reset` finds them.
    """
    rules = [
        (f"{program} -w", f"FORWARD {direction} {cidr} -m comment --comment FLANNEL-PODS -j ACCEPT")
        for program, cidr in (("iptables", pods), ("ip6tables", pods6))
        for direction in ("-s", "-d")
        if cidr
    ]
    accept = "; ".join(f"{program} -C {rule} 2>/dev/null || {program} -I {rule}" for program, rule in rules)
    accepted = " && ".join(f"{program} -C {rule}" for program, rule in rules)
    policy = "{ iptables -w -S FORWARD; ip6tables -w -S FORWARD; }" if pods6 else "iptables -w -S FORWARD"
    return Command(
        "allow pod traffic that Docker or ufw drops",
        f"mkdir -p {FORWARDING.parent}\n"
        f"cat >{FORWARDING} <<'END'\n[Service]\nExecStartPost=+/bin/sh -c '{accept}'\nEND\n"
        f"systemctl daemon-reload\n{accept}",
        unless=f"! {policy} | grep -qx -e '-P FORWARD DROP' || {{ [ -e {FORWARDING} ] && {accepted}; }}",
    )
