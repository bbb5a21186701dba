"""Workarounds for software that interferes with the pod network: Docker, ufw, podman or an earlier Kubernetes."""

import json
from ipaddress import IPv4Network, IPv6Network
from pathlib import PurePosixPath

from kbootstrap.components.binaries import OPT
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import delete_replaceable
from kbootstrap.steps.originals import SAVE_ORIGINAL

BRIDGE = "cni0"
FORWARDING = UNIT_DIRECTORY / "flanneld.service.d/forwarding.conf"
_HAS_OUR_FLANNELD = sh(t"grep -qs {OPT}/ {UNIT_DIRECTORY}/flanneld.service")


def clean_cni_state(own: PurePosixPath, network: str) -> Command:
    """Clean up the CNI state of podman or an earlier Kubernetes installation.

    Otherwise containerd uses the first configuration by name, the bridge keeps its old address and accepts no pod,
    and the addresses of deleted pods stay allocated.

    Until the `own` configuration exists, pods would start in any other configured network, so a placeholder that starts
    no pod makes them wait. Configurations added later are taken as intentional. Once kbootstrap's flanneld is
    installed, the bridge and the addresses belong to running pods, even if `own` has been deleted.
    """
    directory, bridge, allocations = own.parent, f"/sys/class/net/{BRIDGE}", f"/var/lib/cni/networks/{network}"
    listed, is_config = sh(t"ls {directory} | LC_ALL=C awk"), "/[.](conf|conflist|json)$/"
    comes_first = f'{is_config} && $0 < "{own.name}"'
    placeholder = json.dumps({"cniVersion": "1.0.0", "name": network, "plugins": [{"type": "waits-for-flannel"}]})
    return Command(
        "move aside leftovers of another pod network",
        sh(
            t"{SAVE_ORIGINAL}{listed} {comes_first} | while read -r file; do"
            t" save_original {directory}/$file; rm {directory}/$file; done\n"
            t"[ ! -e {bridge} ] || ip link delete {BRIDGE}\n"
            t"{delete_replaceable(PurePosixPath(allocations))}\n"
            t"mkdir -p {directory}\n"
            t"echo {placeholder} >{own}"
        ),
        unless=sh(
            t'[ -e {own} ] || {_HAS_OUR_FLANNELD} || [ -z "$({listed} {is_config}; ls -d {bridge} {allocations})" ]'
        ),
    )


def list_tables(*names: str) -> Script:
    """Shell that prints the nftables tables with these names."""
    return sh(t"nft list tables | grep -E ' ({'|'.join(names)})$'")


def delete_tables(*names: str) -> Script:
    """Shell that deletes the nftables tables with these names."""
    return sh(t"{list_tables(*names)} | while read -r _ family name; do nft delete table $family $name; done")


def delete_chains(names: str) -> Script:
    """Shell that deletes all iptables rules that mention a chain matching the regular expression `names`."""
    return sh(
        t"for family in iptables ip6tables; do\n"
        t"  ! $family-save | grep -qE '{names}' || $family-save | grep -vE '{names}' | $family-restore\n"
        t"done"
    )


def allow_forwarding(pods: IPv4Network, pods6: IPv6Network | None = None) -> Command:
    """Accept forwarded pod traffic, which Docker and ufw drop in iptables. An nftables rule cannot override that.

    flanneld's unit recreates the rules at each boot. They carry a comment by which `reset` finds them.
    """
    rules = [
        ((program, "-w"), sh(t"FORWARD {direction} {cidr} -m comment --comment FLANNEL-PODS -j ACCEPT"))
        for program, cidr in (("iptables", pods), ("ip6tables", pods6))
        for direction in ("-s", "-d")
        if cidr
    ]
    accept = joined((sh(t"{program} -C {rule} 2>/dev/null || {program} -I {rule}") for program, rule in rules), "; ")
    accepted = joined((sh(t"{program} -C {rule}") for program, rule in rules), " && ")
    policy = Script("{ iptables -w -S FORWARD; ip6tables -w -S FORWARD; }") if pods6 else sh(t"iptables -w -S FORWARD")
    return Command(
        "allow pod traffic that Docker or ufw drops",
        sh(
            t"mkdir -p {FORWARDING.parent}\n"
            t"cat >{FORWARDING} <<'END'\n[Service]\nExecStartPost=+/bin/sh -c '{accept}'\nEND\n"
            t"systemctl daemon-reload\n{accept}"
        ),
        unless=sh(t"! {policy} | grep -qx -e '-P FORWARD DROP' || {{ [ -e {FORWARDING} ] && {accepted}; }}"),
    )
