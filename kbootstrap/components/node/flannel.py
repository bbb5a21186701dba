"""flannel: the pod network, as a systemd service.

flanneld reads the node's subnet from the Node object and writes it to a file; a kbootstrap script generates the CNI
configuration from that file. The pod network therefore depends on no pod and no image.
"""

import json
import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from ipaddress import IPv4Network
from pathlib import PurePosixPath

from kbootstrap.components.binaries import FLANNEL, LIBEXEC
from kbootstrap.components.certificates import kubeconfig, nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.credentials import unpack, unpacked, unpacked_files, unpacker
from kbootstrap.components.node.containerd import CNI_CONFIG
from kbootstrap.components.node.other_networks import (
    BRIDGE,
    FORWARDING,
    allow_forwarding,
    clean_cni_state,
    delete_chains,
    delete_tables,
)
from kbootstrap.components.service import HTTP2_PING, NETWORK_SANDBOX, NODE_OOM_SCORE, Service, unit_path
from kbootstrap.components.shell.scripts import install_script, script_paths
from kbootstrap.facts.kubernetes.nodes import NodePodCidr
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit
from kbootstrap.transport.timeouts import scaled

UNIT = "flanneld.service"
USER = "flannel"
"""flanneld's user. Its RBAC permissions are in `rbac`."""
KUBECONFIG = paths.KUBERNETES / "flannel.conf"
NETWORK_CONFIG = PurePosixPath("/etc/flannel/net-conf.json")
SUBNET_FILE = PurePosixPath("/run/flannel/subnet.env")
CNI_SCRIPT = LIBEXEC / "flannel-cni-config"
CONFLIST = "10-flannel.conflist"
CONFLIST_PATH = CNI_CONFIG / CONFLIST
NETWORK = "cbr0"
CLEAN_CNI_STATE = clean_cni_state(CONFLIST_PATH, NETWORK)
VXLAN_ID = 1
LINK, LINK6 = f"flannel.{VXLAN_ID}", f"flannel-v6.{VXLAN_ID}"
WIREGUARD_LINKS = ("flannel-wg", "flannel-wg-v6")
LINKS = (LINK, LINK6, *WIREGUARD_LINKS)
OFFLOAD_RULE = PurePosixPath("/etc/udev/rules.d/90-kbootstrap-flannel.rules")
HAS_VMXNET3 = sh(t"ls -d /sys/bus/pci/drivers/vmxnet3/*/net >/dev/null 2>&1")
ADDRESS_SECONDS = 120
"""Timeout for flannel to find its Node object after that was recreated."""


@dataclass(frozen=True, slots=True)
class CniScript:
    """Input of the script that writes flannel's CNI configuration. The node's network settings are in `subnet_file`."""

    subnet_file: PurePosixPath = SUBNET_FILE
    directory: PurePosixPath = CNI_CONFIG
    name: str = CONFLIST
    network: str = NETWORK
    dual_stack: bool = False
    vxlan_links: tuple[str, ...] = ()
    mtu: int | None = None
    """The MTU of pods, if it is not the one that flanneld reports."""


def flannel(ctx: HostContext) -> list[Step]:
    """Install flanneld, if the inventory uses it. Its binary is delivered by `node_binaries`.

    During a migration to another CNI it keeps running, but no longer writes its CNI configuration.

    It restarts until the node is registered and has a subnet. Healthy when the unit is active and
    /etc/cni/net.d/10-flannel.conflist exists.
    """
    network = ctx.cluster.settings.network
    if not network.has_flannel:
        return []
    service = Service(
        description="flannel pod network",
        documentation="https://github.com/flannel-io/flannel",
        command=(
            str(FLANNEL.path()),
            "--kube-subnet-mgr",
            f"--kubeconfig-file={unpacked(KUBECONFIG)}",
            f"--net-config-path={NETWORK_CONFIG}",
            f"--subnet-file={SUBNET_FILE}",
            f"--iface={ctx.host.address}",
            *([f"--public-ipv6={ctx.host.address6}"] if network.is_dual_stack else []),
            "--ip-masq",
        ),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        type="notify",
        environment={"NODE_NAME": ctx.host.name, **HTTP2_PING},
        after_start=(str(CNI_SCRIPT),) if network.cni == "flannel" else (),
        restart_seconds=0.5,
        start_seconds=0,  # no timeout: it waits for the node to register
        before_start=(f"+{unpack(KUBECONFIG)}",),
        oom_score=NODE_OOM_SCORE,
        options={"ReadWritePaths": str(CNI_CONFIG), **NETWORK_SANDBOX},
    )
    section = ctx.cluster.settings.flannel
    links = (LINK, LINK6)[: len(network.pod_cidrs)] if section.backend == "vxlan" else ()
    mtu = section.mtu if section.backend == "host-gw" else None  # that backend has no option for it
    script = CniScript(dual_stack=network.is_dual_stack, vxlan_links=links, mtu=mtu)
    return [
        FLANNEL.activate(ctx),
        kubeconfig(ctx, KUBECONFIG, nearest_api(ctx), USER),
        unpacker(),
        Directory(NETWORK_CONFIG.parent),
        File(NETWORK_CONFIG, _network_config(ctx)),
        *install_script(CNI_SCRIPT, **asdict(script)),
        *([disable_checksum_offload(links)] if links else []),
        service.file(UNIT),
        Unit(
            UNIT,
            (unit_path(UNIT), *FLANNEL.inputs(ctx), KUBECONFIG, NETWORK_CONFIG, *script_paths(CNI_SCRIPT)),
            wait=False,
        ),
        *_remove_former_cidr(ctx),
        # In iptables mode, flannel adds these rules itself.
        *([allow_forwarding(cluster_cidr(ctx), network.pods6)] if _uses_nftables(ctx) else []),
    ]


def disable_checksum_offload(links: Sequence[str]) -> Command:
    """Compute the checksums of VXLAN traffic in software on a host with VMware's vmxnet3, whose offload corrupts them.

    A udev rule does it, because flanneld recreates a deleted interface without restarting.
    """
    feature, rules, commands, tests = "tx-checksum-ip-generic", [], [], []
    for link in links:
        disable, no_link = sh(t"/usr/sbin/ethtool -K {link} {feature} off"), sh(t"[ ! -e /sys/class/net/{link} ]")
        rule = f'ACTION=="add", SUBSYSTEM=="net", KERNEL=="{link}", RUN+="{disable}"'
        is_off = sh(t"ethtool -k {link} | grep -q '{feature}: off'")
        rules.append(rule)
        commands.append(sh(t"{no_link} || {disable} >/dev/null"))
        tests.append(sh(t"grep -qsxF '{rule}' {OFFLOAD_RULE} && {{ {no_link} || {is_off}; }}"))
    text = "\n".join(rules)
    return Command(
        f"turn off checksum offload on {' and '.join(links)}, for vmxnet3",
        sh(
            t"mkdir -p {OFFLOAD_RULE.parent}\necho '{text}' >{OFFLOAD_RULE}\n"
            t"udevadm control --reload 2>/dev/null || true\n"
        )
        + joined(commands),
        unless=sh(t"! {HAS_VMXNET3} || {{ {joined(tests, ' && ')}; }}"),
    )


def pod_cidr_facts(host: Host) -> tuple[NodePodCidr, PathState]:
    """The facts that report a node's pod CIDR, which may still be part of a former cluster CIDR."""
    return NodePodCidr(host.name), PathState(NETWORK_CONFIG)


def _subnet(ctx: HostContext) -> IPv4Network | None:
    """The node's pod CIDR. If no apiserver responds, the cluster CIDR in flannel's configuration stands for it."""
    assigned, config = pod_cidr_facts(ctx.host)
    if not ctx.facts.reason(assigned):
        return ctx.facts.get(assigned, None)
    match = re.search(rb'"Network": "([0-9./]+)"', ctx.facts[config].content)
    return IPv4Network(match[1].decode()) if match else None


def cluster_cidr(ctx: HostContext) -> IPv4Network:
    """The cluster CIDR that contains this node's subnet: a former one until the node has been migrated.

    flannel starts only with the CIDR that contains its node's subnet (AcquireLease). It masquerades traffic between
    nodes of different CIDRs, like any traffic that leaves the pod network.
    """
    network, subnet = ctx.cluster.settings.network, _subnet(ctx)
    cidrs = (network.pods, *network.former_pods)
    return next((cidr for cidr in cidrs if subnet is not None and subnet.subnet_of(cidr)), network.pods)


def prepare_new_subnet(cluster: Cluster, subnet: IPv4Network) -> Script:
    """Shell that prepares a node with stopped pods for a new subnet. New pods wait for flannel."""
    if cluster.settings.network.cni != "flannel":
        return Script()
    # Another node may have had this subnet, and the host would still route to it.
    return sh(t"{CLEAN_CNI_STATE.script}\n[ ! -e /sys/class/net/{LINK} ] || ip route flush root {subnet} dev {LINK}")


def _remove_former_cidr(ctx: HostContext) -> list[Step]:
    """Remove flannel's leftovers of a former pod CIDR: first the node's address in it, later the routes to it."""
    settings = ctx.cluster.settings
    if settings.flannel.backend != "vxlan":
        return []
    if not settings.network.former_pods:
        routes, inside = (
            sh(t"ip -4 route show{where} dev {LINK}") for where in (Script(), sh(t" root {settings.network.pods}"))
        )
        return [
            Command(
                "remove the routes to a former pod CIDR",
                sh(
                    t"{routes} | while read -r range _; do\n"
                    t'  {inside} | grep -qF "$range " || ip route delete "$range" dev {LINK}\ndone'
                ),
                unless=sh(t'[ "$({routes})" = "$({inside})" ]'),
            )
        ]
    addresses = sh(t"ip -4 -oneline address show dev {LINK}")
    inside = sh(t"{addresses} to {cluster_cidr(ctx)}")
    # The host prefers the older address as the source for pod traffic. Other nodes learn the new one shortly after.
    waiting = sh(t"until {inside} | grep -q .; do sleep 0.5; done; sleep 2")
    return [
        Command(
            "remove the node's address in a former pod CIDR",
            sh(
                t"timeout {scaled(ADDRESS_SECONDS)} sh -c '{waiting}'\n"
                t"{addresses} | while read -r _ _ _ address _; do\n"
                t'  {inside} | grep -qF " $address " || ip address delete "$address" dev {LINK}\ndone'
            ),
            unless=sh(t'[ "$({addresses})" = "$({inside})" ]'),
        )
    ]


def remove_former_backend(cluster: Cluster) -> Step:
    """Remove what a former backend has left, once all nodes have the new one.

    WireGuard has one route for the whole pod CIDR. The routes of the other backends are more specific, and would keep
    the traffic unencrypted. Between those two backends, flanneld replaces the routes itself.
    """
    title, settings = "remove the interfaces and routes of flannel's former backend", cluster.settings
    if settings.flannel.backend != "wireguard":
        return Command(title, _delete_links(WIREGUARD_LINKS), unless=_lacks_links(WIREGUARD_LINKS))
    listing = joined((sh(t"ip -{cidr.version} route show root {cidr}") for cidr in settings.network.pod_cidrs), "; ")
    routes, is_up = sh(t"{{ {listing}; }} | grep ' via '"), f"[ -e /sys/class/net/{WIREGUARD_LINKS[0]} ]"
    return Command(
        title,
        sh(
            t"timeout {scaled(ADDRESS_SECONDS)} sh -c 'until {is_up}; do sleep 0.5; done' ||\n"
            t"  {{ echo 'flanneld has not created {WIREGUARD_LINKS[0]}; see: journalctl -u flanneld' >&2; exit 1; }}\n"
            t"{_delete_links((LINK, LINK6))}\n"
            t'{routes} | while read -r cidr _ gateway _; do ip route delete "$cidr" via "$gateway"; done'
        ),
        unless=sh(t"{_lacks_links((LINK, LINK6))} && ! {routes}"),
    )


def _delete_links(links: Sequence[str]) -> Script:
    return sh(t"for link in {links}; do [ ! -e /sys/class/net/$link ] || ip link delete $link; done")


def _lacks_links(links: Sequence[str]) -> Script:
    return joined((sh(t"[ ! -e /sys/class/net/{link} ]") for link in links), " && ")


def uninstall() -> list[Step]:
    """Remove flannel's interface, rules and daemon from a node whose pods no longer use it."""
    bridge = f"/sys/class/net/{BRIDGE}"
    return [
        Command(
            "remove flannel's interface and rules",
            sh(
                t"! systemctl is-active --quiet {UNIT} || systemctl stop {UNIT}\n"
                t"{_delete_links(LINKS)}\n"
                t'[ ! -e {bridge} ] || [ -n "$(ls {bridge}/brif)" ] || ip link delete {BRIDGE}\n'
                t"{delete_tables('flannel-ipv4', 'flannel-ipv6')}\n{delete_chains('FLANNEL-')}"
            ),
            unless=sh(t"[ ! -e {unit_path(UNIT)} ]"),
        ),
        RetiredUnit(
            unit_path(UNIT),
            (
                KUBECONFIG,
                *unpacked_files(KUBECONFIG),
                NETWORK_CONFIG.parent,
                *script_paths(CNI_SCRIPT),
                FORWARDING.parent,
                OFFLOAD_RULE,
            ),
        ),
    ]


def _uses_nftables(ctx: HostContext) -> bool:
    return ctx.cluster.settings.kube_proxy.mode == "nftables"


def _network_config(ctx: HostContext) -> bytes:
    settings = ctx.cluster.settings
    section = settings.flannel
    backend: dict[str, object] = {"Type": section.backend}
    if section.backend == "vxlan":
        backend |= {"VNI": VXLAN_ID, "Port": section.port}
    elif section.backend == "wireguard":
        backend |= dict(zip(("ListenPort", "ListenPortV6"), section.wireguard_ports, strict=True))
    if section.mtu and section.backend != "host-gw":
        # flanneld subtracts the overhead over IPv4, also for the tunnel over IPv6.
        backend["MTU"] = (
            section.mtu - section.overhead(ipv6=settings.network.is_dual_stack) + section.overhead(ipv6=False)
        )
    config = {"Network": str(cluster_cidr(ctx)), "EnableNFTables": _uses_nftables(ctx), "Backend": backend}
    if settings.network.pods6:
        config |= {"EnableIPv6": True, "IPv6Network": str(settings.network.pods6)}
    return (json.dumps(config, indent=2) + "\n").encode()
