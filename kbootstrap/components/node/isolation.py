"""The isolation of a restored copy from its living original, and from all else outside, until the user lifts it.

A marker on the hosts says that the cluster is isolated. Backups do not contain it. Each node then loads nftables rules
before its kubelet starts, and so before its first pod. The hosts' own processes, such as containerd, stay free,
but reach neither the original's kubelets nor its pods.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.node.markers import ISOLATED, markers_of
from kbootstrap.components.node.name_servers import known_servers, resolv_conf_of
from kbootstrap.components.node.other_networks import delete_tables
from kbootstrap.components.node.pods import KUBELET_UNIT
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.components.shell.scripts import install_script, script_paths
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.resolver import Resolver
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.ports import KUBELET, overlay_ports
from kbootstrap.model.sections import dns
from kbootstrap.model.sections.addons import CILIUM, address_pools
from kbootstrap.model.values.families import IpAddress
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Change, Paths, Step

EFFECT = "its pods reach nothing outside of it but name servers, and MetalLB announces nothing"
WHEN_TO_LIFT = "when the original is off, or the copy may act beside it"
LIFT = "up --lift-isolation"

MARKER_FACT = PathState(ISOLATED.path)

TABLE = "kbootstrap-isolation"
RULES = CONFIG_DIR / "isolation.nft"
SCRIPT = LIBEXEC / "isolate-pods"
DROP_IN = UNIT_DIRECTORY / f"{KUBELET_UNIT}.d" / "isolation.conf"
_STAMP = PurePosixPath("/run/kbootstrap-isolation")
"""What the script has loaded."""
_INPUTS = (SCRIPT, script_paths(SCRIPT)[0], RULES)
_DNS_OVER_TLS = 853

IN_FORCE = Succeeds(sh(t"[ -e {DROP_IN} ] && nft list table inet {TABLE}"))

REMOVE = Command(
    "lift the isolation",
    sh(t"""\
if [ -e {DROP_IN} ]; then rm {DROP_IN}; rmdir {DROP_IN.parent} 2>/dev/null || true; fi
systemctl daemon-reload
{delete_tables(TABLE)}
rm -f {(*_INPUTS, _STAMP, ISOLATED.path)}"""),
    unless=sh(t"[ ! -e {ISOLATED.path} ] && [ ! -e {DROP_IN} ]"),
    shown=False,
)


def is_isolated(cluster: Cluster, facts: Mapping[str, Facts]) -> bool:
    """Whether the control-plane and etcd hosts say that the cluster is isolated."""
    return bool(markers_of(cluster, facts, (ISOLATED,)))


def as_lifted(_host: str, facts: Facts) -> Facts:
    """Return a host's facts without the marker. A plan from such facts lifts the isolation."""
    return facts.merged(Facts({MARKER_FACT: ABSENT}))


def announces_by_arp(cluster: Cluster) -> bool:
    """Whether MetalLB announces addresses on the nodes' link."""
    return any(pool.protocol != "bgp" for pool in address_pools(cluster.settings.addons).values())


def isolation(ctx: HostContext) -> list[Step]:
    """Keep the pods of an isolated cluster's node inside, or remove that from a host of any other cluster."""
    if not ctx.isolated:
        return [REMOVE]
    if not ctx.host.is_node:
        return []
    drop_in = f"# Written by kbootstrap: no pod starts before the isolation.\n[Service]\nExecStartPre={SCRIPT}\n"
    is_current = sh(t"cat {_INPUTS} | cmp -s - {_STAMP}")
    return [
        *install_script(SCRIPT, **script_variables(ctx.cluster, ctx.host)),
        _Rules(ctx.cluster, ctx.host),
        Directory(DROP_IN.parent),
        File(DROP_IN, drop_in.encode()),
        Command(
            "isolate the pods",
            sh(t"systemctl daemon-reload\n{SCRIPT}"),
            unless=sh(t"{IN_FORCE.command} && {is_current}"),
            inputs=(*_INPUTS, DROP_IN),
        ),
    ]


def script_variables(cluster: Cluster, host: Host) -> dict[str, object]:
    """Return the variables of a node's script."""
    endpoint = cluster.settings.endpoint
    return {
        "rules": RULES,
        "table": TABLE,
        "stamp": _STAMP,
        "endpoint": endpoint.address if endpoint.mode == "external" else None,
        "own_addresses": ", ".join(map(str, (host.address, *cluster.vips))),
        "announces": "yes" if announces_by_arp(cluster) else None,
    }


@dataclass(frozen=True, slots=True)
class _Rules:
    """The file with a node's rules, which depend on the name servers that its pods get."""

    cluster: Cluster
    host: Host

    @property
    def _resolv_conf(self) -> PathState:
        return PathState(PurePosixPath(resolv_conf_of(self.cluster, self.host)))

    def needs(self) -> Sequence[Fact[Any]]:
        return (Resolver(), self._resolv_conf, PathState(RULES))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if "resolvConf" in self.cluster.settings_for(self.host).kubelet.config:
            text = facts[self._resolv_conf].followed.content.decode(errors="replace")
            servers = re.findall(r"(?m)^nameserver\s+(\S+)", text)
        else:
            lists = facts[Resolver()]
            servers = [*lists.resolv_conf.servers, *lists.resolved.servers, *known_servers(lists)]
        return File(RULES, rules(self.cluster, servers)).diff(facts, touched)


def rules(cluster: Cluster, node_servers: Iterable[str]) -> bytes:
    """Return a node's rules. Its pods reach the cluster's pods, hosts and VIPs, and CoreDNS's upstream servers."""
    network, section = cluster.settings.network, cluster.settings.dns
    forwarded = (word.removeprefix("tls://") for text in section.plugins.get("forward", ()) for word in text.split())
    stubs = (server for servers in section.stub_zones.values() for server in servers)
    servers = _name_servers((*node_servers, *(section.upstream_servers or ()), *stubs, *forwarded))
    pods = (*network.pod_cidrs, *network.former_pods)
    hosts = (address for host in cluster.hosts for address in host.addresses)
    inside = (*pods, *sorted(hosts, key=str), *cluster.with_vips6(cluster.vips))
    families = [
        {
            "version": version,
            "name": name,
            "pods": [cidr for cidr in pods if cidr.version == version],
            "inside": [one for one in inside if one.version == version],
            "name_servers": sorted({address for address, _ in servers if address.version == version}, key=str),
        }
        for version, name in ((4, "ip"), (6, "ip6"))
    ]
    return render_file(
        "isolation/pods.nft.j2",
        table=TABLE,
        families=families,
        routes_pods=network.cni in ("flannel", CILIUM),
        dns_ports=sorted({dns.PORT, _DNS_OVER_TLS, *(port for _, port in servers)}),
        tunnel_ports=sorted({port.number for port in overlay_ports(cluster)}),
        api_port=cluster.settings.endpoint.port,
        kubelet_port=KUBELET,
    )


def _name_servers(words: Iterable[str]) -> set[tuple[IpAddress, int]]:
    """Return the addresses and ports of those words that are name servers."""
    found = set()
    for word in words:
        with suppress(ValueError):
            address = dns.server_address(word)
            has_port = word.startswith("[") or word.count(":") == 1
            found.add((address, int(word.rpartition(":")[2]) if has_port else dns.PORT))
    return found
