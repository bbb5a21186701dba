"""What other programs on a node do to the network of its pods, or have done before they were taken off."""

from ipaddress import IPv4Network
from pathlib import PurePosixPath

from kbootstrap.components.binaries import OPT
from kbootstrap.components.service import UNITS
from kbootstrap.steps.command import Command

BRIDGE = "cni0"
ASIDE = ".before-kbootstrap"
"""Ends the name of a file of somebody else's that was in the way; `reset` gives it back."""
FORWARDING = UNITS / "flanneld.service.d/forwarding.conf"
_HAS_OUR_FLANNELD = f"grep -qs {OPT}/ {UNITS}/flanneld.service"


def without_remains(own: PurePosixPath, network: str) -> Command:
    """A node where another Kubernetes was, or podman is. containerd takes the first configuration by name, the bridge
    keeps its old address and so takes no pod, and addresses of pods that are gone stay taken.

    Until our `own` configuration is there, pods would start in any other network that has one: one in its place, which
    starts none, lets them wait. What somebody adds later is meant. Once our flanneld is installed, the bridge and the
    addresses belong to running pods, even if `own` has been deleted.
    """
    folder, bridge, taken = own.parent, f"/sys/class/net/{BRIDGE}", f"/var/lib/cni/networks/{network}"
    others = f"ls {folder} | LC_ALL=C awk '/[.](conf|conflist|json)$/"
    waiting = f'{{"cniVersion": "1.0.0", "name": "{network}", "plugins": [{{"type": "waits-for-flannel"}}]}}'
    return Command(
        "put aside what another pod network has left",
        f'{others} && $0 < "{own.name}"\' | while read -r file; do'
        f" mv {folder}/$file {folder}/$file{ASIDE}; done\n"
        f"[ ! -e {bridge} ] || ip link delete {BRIDGE}\n"
        f"rm -rf {taken}\n"
        f"mkdir -p {folder}\n"
        f"echo '{waiting}' >{own}",
        unless=f'[ -e {own} ] || {_HAS_OUR_FLANNELD} || [ -z "$({others}\'; ls -d {bridge} {taken})" ]',
    )


def tables(*names: str) -> str:
    """Shell that prints the tables of nftables with these names."""
    return f"nft list tables | grep -E ' ({'|'.join(names)})$'"


def without_tables(*names: str) -> str:
    """Shell that deletes them."""
    return f"{tables(*names)} | while read -r _ family name; do nft delete table $family $name; done"


def without_chains(names: str) -> str:
    """Shell that deletes all rules of iptables that have to do with chains of these names, a regular expression."""
    return (
        "for family in iptables ip6tables; do\n"
        f"  ! $family-save | grep -qE '{names}' || $family-save | grep -vE '{names}' | $family-restore\n"
        "done"
    )


def forwarded(pods: IPv4Network) -> Command:
    """Docker and ufw have iptables drop what is forwarded, unless a rule of iptables accepts it: none of nftables can.

    The pod network's daemon makes the rules anew with each boot. They bear a name by which `reset` finds them.
    """
    rules = [f"FORWARD {way} {pods} -m comment --comment FLANNEL-PODS -j ACCEPT" for way in ("-s", "-d")]
    accept = "; ".join(f"iptables -w -C {rule} 2>/dev/null || iptables -w -I {rule}" for rule in rules)
    accepted = " && ".join(f"iptables -w -C {rule}" for rule in rules)
    return Command(
        "let pods through what Docker or ufw drops",
        f"mkdir -p {FORWARDING.parent}\n"
        f"cat >{FORWARDING} <<'END'\n[Service]\nExecStartPost=+/bin/sh -c '{accept}'\nEND\n"
        f"systemctl daemon-reload\n{accept}",
        unless=f"! iptables -w -S FORWARD | grep -qx -e '-P FORWARD DROP' || {{ [ -e {FORWARDING} ] && {accepted}; }}",
    )
