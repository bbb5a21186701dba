"""`inventory discover`: derive the inventory of a kubeadm or kubespray cluster from one control-plane host."""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import fields
from ipaddress import IPv4Address, ip_network
from itertools import filterfalse
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml
from pydantic import ValidationError

from kbootstrap.backups.inventory.login import log_in
from kbootstrap.errors import CheckFailed, CommandFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.installed.etcd import ListedMember
from kbootstrap.facts.kubernetes.nodes import node_ips
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.health.status.foreign import Addresses, is_loopback
from kbootstrap.layouts.kubeadm import KUBEADM, MANIFESTS
from kbootstrap.layouts.objects import KubeadmObjects, Object, SystemObjects
from kbootstrap.layouts.setup import HostSetup, Setup
from kbootstrap.model.cluster import Role, Ssh, Sudo
from kbootstrap.model.sections.network import Network
from kbootstrap.model.sections.settings import Endpoint, Etcd
from kbootstrap.model.values.cidrs import unusable_reason
from kbootstrap.model.values.fields import InvalidValue, host_name
from kbootstrap.model.values.section import Section
from kbootstrap.model.versions import API_VERSION
from kbootstrap.model.yaml.nodes import Plain
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

HEADER = """\
# Written by `kbootstrap inventory discover`; see `kbootstrap manual kubeadm`. `managed_by` keeps kbootstrap from
# installing or upgrading anything but its backups. `cni: none` stands for the pod network that the cluster has.
"""
ETCD_DEFAULTS = {"heartbeat-interval": 100, "election-timeout": 1000, "quota-backend-bytes": 2 * 2**30}
_ETCD_KEYS = dict(zip(ETCD_DEFAULTS, ("heartbeat_ms", "election_ms", "quota_bytes"), strict=True))
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
_ADVERTISED = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint"
_ETCD_URLS = "kubeadm.kubernetes.io/etcd.advertise-client-urls"
_PLUGIN_ADDRESSES = ("projectcalico.org/IPv4Address", "flannel.alpha.coreos.com/public-ip")
_NO_ADDRESS = "no IPv4 address of its own is known; add it to `hosts`"
_IS_OURS = Succeeds(sh(t"grep -qs kbootstrap /etc/systemd/system/kube-apiserver.service"))
_HAS_CURL = Succeeds(sh(t"command -v curl"))

Hosts = dict[str, dict[str, Any]]


def discover(destination: str, ssh: Ssh, name: str | None, emit: Sink) -> str:
    """Return the text of the inventory. Only reads. Raises Unreachable, CommandFailed and CheckFailed."""
    with log_in(destination, ssh) as (connection, login):
        facts = read_facts(connection, (HostSetup(), KubeadmObjects(), KUBEADM.etcd_members, _IS_OURS, _HAS_CURL))
        setup, objects = facts[HostSetup()], facts[KubeadmObjects()]
        if not setup.flags("kube-apiserver"):
            other = "kbootstrap manages it: use `kbootstrap inventory recover`" if facts[_IS_OURS] else ""
            hint = other or "name a control-plane host of a cluster that kubeadm or kubespray built"
            raise CommandFailed(f"it has no apiserver in {MANIFESTS}", host=connection.name, hint=hint)
        if objects is None:
            hint = (
                f"on the host, `{KUBEADM.kubectl} get nodes` shows why; if certificates have expired:"
                " `kubeadm certs renew all`, and restart the static pods"
            )
            hint = hint if facts[_HAS_CURL] else "install curl on all hosts"
            raise CheckFailed("the API does not list the cluster's nodes", host=connection.name, hint=hint)
        nodes = {node["metadata"]["name"] for node in objects.nodes}
        hosts = [member_host(member, nodes) for member in facts[KUBEADM.etcd_members]] or _etcd_hosts(setup, objects)
        etcd = [*(nodes & {*hosts}), *_resolve(connection, {*hosts} - nodes)]
    value = inventory_value(setup, objects, etcd, name, emit)
    return HEADER + to_yaml({**value, "ssh": _ssh(login)})


class _Dumper(yaml.SafeDumper):
    """Writes no anchors, and leaves the scalars that were unquoted in an inventory unquoted."""

    def ignore_aliases(self, data: object) -> bool:
        return True

    def represent_text(self, text: str) -> yaml.Node:
        return self.represent_scalar(self.DEFAULT_SCALAR_TAG, text, style="|" if "\n" in text else None)

    def represent_plain(self, text: Plain) -> yaml.Node:
        return self.represent_scalar(self.resolve(yaml.ScalarNode, text, (True, False)), str(text))


_Dumper.add_representer(str, _Dumper.represent_text)
_Dumper.add_representer(Plain, _Dumper.represent_plain)


def to_yaml(value: Mapping[str, Any]) -> str:
    """Format an inventory, with the hosts last and without empty sections."""
    first = ("apiVersion", "cluster", "ssh")
    keys = sorted(value, key=lambda key: first.index(key) if key in first else len(first) + (key == "hosts"))
    ordered = {key: value[key] for key in keys if value[key]}
    return yaml.dump(ordered, Dumper=_Dumper, sort_keys=False, default_flow_style=None, width=120, allow_unicode=True)


def inventory_value(
    setup: Setup, objects: SystemObjects, etcd: list[str], name: str | None, emit: Sink
) -> dict[str, Any]:
    """Return the inventory without `ssh`. `etcd` has each member's node name or address. Raises CheckFailed."""
    config, apiserver = objects.cluster_configuration, setup.flags("kube-apiserver")
    nodes = dict(_nodes(objects, emit))
    control_planes = [_address(host) for host in nodes.values() if Role.CONTROL_PLANE in host["roles"]]
    if not control_planes:
        hint = "kbootstrap needs IPv4 between the hosts; see kubectl get nodes -o wide"
        raise CheckFailed("no control-plane node has an IPv4 address of its own", hint=hint)
    own = next(
        (address for address in control_planes if address == apiserver.get("advertise-address")), control_planes[0]
    )
    hosts = _with_etcd(nodes, {own if is_loopback(member) else member for member in etcd}, emit)
    flags = {**ETCD_DEFAULTS, **setup.flags("etcd")}
    tuning = {key: int(str(flags[flag])) or ETCD_DEFAULTS[flag] for flag, key in _ETCD_KEYS.items()}
    return {
        "apiVersion": API_VERSION,
        "cluster": {
            "name": name or _label(str(config.get("clusterName", ""))) or "kubernetes",
            "kubernetes": _version(setup, objects),
            "managed_by": setup.tool,
            "endpoint": _endpoint(setup, config, own, emit),
        },
        "network": _expressible("network", Network, _network(setup), emit),
        "kube_proxy": {} if runs_kube_proxy(objects) else {"mode": "none"},
        "etcd": _expressible("etcd", Etcd, tuning, emit),
        "hosts": {_host_name(node, emit): host for node, host in hosts.items()},
    }


def runs_kube_proxy(objects: SystemObjects) -> bool:
    """Whether kube-proxy has pods. Calico's eBPF mode keeps the DaemonSet, with a selector that matches no node."""
    daemon_set = objects.named.get("DaemonSet/kube-proxy")
    return daemon_set is not None and daemon_set.get("status", {}).get("desiredNumberScheduled") != 0


def _expressible(key: str, section: type[Section], values: Mapping[str, Any], emit: Sink) -> dict[str, Any]:
    """Return the values that the section accepts, and warn of the others."""
    kept = dict(values)
    try:
        section.model_validate(values)
    except ValidationError as error:
        for name in sorted({str(detail["loc"][0]) for detail in error.errors()}):
            emit(Note(f"{key}.{name} is {kept.pop(name)}, which an inventory cannot express", level="warning"))
    return kept


def _label(text: str) -> str:
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:63].strip("-")


def _host_name(node: str, emit: Sink) -> str:
    with suppress(InvalidValue):
        return host_name(node)
    emit(Note(f"the node {node} is the host {_label(node)}, so `status` cannot match the two", level="warning"))
    return _label(node)


def _version(setup: Setup, objects: SystemObjects) -> str:
    """Return the running version. kubeadm's ConfigMap is stale after an upgrade that failed, or was done by hand."""
    sources = (
        setup.container("kube-apiserver").get("image", "").rpartition("/")[2],
        str(objects.cluster_configuration.get("kubernetesVersion")),
        *(node["status"]["nodeInfo"]["kubeletVersion"] for node in objects.nodes),
    )
    return next((match[0] for text in sources if (match := re.search(r"\d+\.\d+\.\d+", text))), "")


def _ssh(ssh: Ssh) -> dict[str, Any]:
    """Return the `ssh` section: the settings that differ from the defaults."""
    default = Ssh(sudo=Sudo.NOPASSWD)
    given = {
        field.name: value
        for field in fields(Ssh)
        if (value := getattr(ssh, field.name)) != getattr(default, field.name)
    }
    if source := given.get("sudo_password"):
        given["sudo_password"] = {"file": str(Path(source.name).absolute())}
    return {key: _plain(value) for key, value in given.items()}


def _plain(value: object) -> object:
    if isinstance(value, Path):
        return str(value.absolute())
    return list(value) if isinstance(value, tuple) else str(value) if isinstance(value, str) else value


def _nodes(objects: SystemObjects, emit: Sink) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the entries of the nodes, control-plane hosts first."""
    urls = {pod["spec"].get("nodeName"): url for pod in objects.pods if (url := _annotation(pod, _ADVERTISED))}
    advertised = {name: url.rpartition(":")[0] for name, url in urls.items()}
    addresses = _own_addresses(objects.nodes, advertised)

    def is_control_plane(node: Object) -> bool:
        return node["metadata"]["name"] in advertised or _CONTROL_PLANE in node["metadata"].get("labels", {})

    for node in sorted(objects.nodes, key=lambda node: not is_control_plane(node)):
        name = node["metadata"]["name"]
        if node["status"]["nodeInfo"].get("operatingSystem") != "linux":
            emit(Note(f"the node {name} is left out: it does not run Linux", level="warning"))
        elif name not in addresses:
            emit(Note(f"the node {name} is left out: {_NO_ADDRESS}", level="warning"))
        else:
            is_tainted = any(taint["key"] == _CONTROL_PLANE for taint in node["spec"].get("taints", ()))
            roles = [Role.CONTROL_PLANE] if is_control_plane(node) else []
            roles += [] if roles and is_tainted else [Role.WORKER]
            ipv6 = next((ip for ip in node_ips(node) if ":" in ip), None)
            yield name, {"address": [addresses[name], ipv6] if ipv6 else addresses[name], "roles": [*map(str, roles)]}


def _own_addresses(nodes: Sequence[Object], advertised: Mapping[str, str]) -> dict[str, str]:
    """Return each node's first IPv4 address that no other has. Apiservers may share a VIP, and VMs their NAT address.

    The apiserver's comes first: with several interfaces, the kubelet may have chosen another one.
    """
    candidates: dict[str, list[str]] = {}
    for node in nodes:
        name = node["metadata"]["name"]
        of_plugins = (_annotation(node, key).partition("/")[0] for key in _PLUGIN_ADDRESSES)
        candidates[name] = [*filter(_is_host_address, (advertised.get(name, ""), *node_ips(node), *of_plugins))]
    owners = Counter(address for addresses in candidates.values() for address in {*addresses})
    # A Node from before a host was renamed must not cost a control-plane host its address.
    apiservers = Counter(advertised.values())
    own = {
        name: [
            address
            for address in addresses
            if (apiservers if address == advertised.get(name) else owners)[address] == 1
        ]
        for name, addresses in candidates.items()
    }
    return {name: addresses[0] for name, addresses in own.items() if addresses}


def _is_host_address(text: str) -> bool:
    with suppress(ValueError):
        return unusable_reason(IPv4Address(text)) is None
    return False


def _address(host: Mapping[str, Any]) -> str:
    return str(host["address"] if isinstance(host["address"], str) else host["address"][0])


def _annotation(item: Object, name: str) -> str:
    return str(item["metadata"].get("annotations", {}).get(name, ""))


def member_host(member: ListedMember, nodes: Collection[str]) -> str:
    """Return the node after which kubeadm has named an etcd member, or else the host in its URLs."""
    hosts = (urlsplit(url).hostname or "" for url in (*member.peer_urls, *member.client_urls))
    return member.name if member.name in nodes else min(hosts, key=is_loopback, default="")


def _etcd_hosts(setup: Setup, objects: SystemObjects) -> list[str]:
    """Return the members' hosts, for a host without a working member: from their static pods, else the apiserver."""
    stacked = [pod["spec"]["nodeName"] for pod in objects.pods if _annotation(pod, _ETCD_URLS)]
    urls = setup.flags("kube-apiserver").get("etcd-servers", "").split(",")
    return stacked or [urlsplit(url if "//" in url else f"//{url}").hostname or "" for url in urls]


def _resolve(connection: Connection, hosts: Collection[str]) -> list[str]:
    """Return the address of each name, as the host resolves it."""
    names = [*map(Addresses, hosts)]
    facts = read_facts(connection, names) if names else Facts()
    return [min(ips, key=lambda ip: (is_loopback(ip), ip)) if (ips := facts[name]) else name.name for name in names]


def _with_etcd(nodes: Hosts, members: set[str], emit: Sink) -> Hosts:
    """Give the hosts with these names or addresses the role etcd, and add those that are not nodes."""
    names = {_address(host): name for name, host in nodes.items()}
    addresses = {_address(nodes[member]) if member in nodes else member for member in members}
    for unknown in sorted(filterfalse(_is_host_address, addresses)):
        emit(Note(f"the etcd member on {unknown} is left out: {_NO_ADDRESS}", level="warning"))
    for address in sorted(filter(_is_host_address, addresses), key=IPv4Address):
        name = names.get(address, f"etcd-{_label(address)}")
        nodes.setdefault(name, {"address": address, "roles": []})["roles"].append(str(Role.ETCD))
    return nodes


def _endpoint(setup: Setup, config: Mapping[str, Any], host: str, emit: Sink) -> dict[str, Any]:
    """Return the endpoint; `host` is the address of the apiserver that stands in for a missing one."""
    own = int(setup.flags("kube-apiserver").get("secure-port", Endpoint().port))
    if setup.tool == "kubespray" and is_loopback(urlsplit("".join(setup.lines("kubelet-server"))).hostname):
        return {"mode": "local", "port": own}
    parts = urlsplit(f"//{config.get('controlPlaneEndpoint') or host}")
    address = _expressible("cluster.endpoint", Endpoint, {"address": (parts.hostname or "").rstrip(".")}, emit)
    port = parts.port if address and parts.port else own
    return {"address": host, **address, "port": port, **({"apiserver_port": own} if port != own else {})}


def _network(setup: Setup) -> dict[str, Any]:
    apiserver, manager = setup.flags("kube-apiserver"), setup.flags("kube-controller-manager")
    prefix = manager.get("node-cidr-mask-size-ipv4", manager.get("node-cidr-mask-size"))
    allocates = not manager or manager.get("allocate-node-cidrs", "").lower() in ("true", "t", "1")
    values = {
        "cni": "none",
        "pods": _cidrs(manager.get("cluster-cidr", "")),
        "services": _cidrs(apiserver.get("service-cluster-ip-range", "")),
        "allocate_node_cidrs": None if allocates else False,
        "node_prefix": int(prefix) if prefix else None,
        "node_ports": apiserver.get("service-node-port-range"),
        "domain": setup.document("kubelet-config").get("clusterDomain", "").lower().rstrip("."),
    }
    return {key: value for key, value in values.items() if value not in (None, "")}


def _cidrs(flag: str) -> str | list[str]:
    """Return a flag's CIDRs with IPv4 first, and without host bits, which Kubernetes ignores."""
    with suppress(ValueError):
        cidrs = sorted(
            (ip_network(cidr.strip(), strict=False) for cidr in flag.split(",")), key=lambda cidr: cidr.version
        )
        return [*map(str, cidrs)] if cidrs[1:] else str(cidrs[0])
    return flag
