"""The ports that a cluster uses. Components, firewalls, `preflight`, `verify` and the manual read this table."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, Literal

from kbootstrap.model.cluster import Cluster, Host, has_application_proxy, has_proxy, has_registry, holds_vip
from kbootstrap.model.reference.metrics import LOCALHOST, MetricsSetting
from kbootstrap.model.sections.addons import CILIUM, METALLB, has_kube_router, known_addons, settings_of
from kbootstrap.model.sections.applications import HTTP_PORT, HTTPS_PORT
from kbootstrap.model.sections.settings import Settings

ETCD_CLIENT, ETCD_PEER, ETCD_METRICS = 2379, 2380, 2381
PROXY_HEALTH, PROXY_FOR_DIRECTORS, EDGE_HEALTH = 6444, 6445, 6446
KUBECONFIG_WEBHOOK = 6447
RELAY = 6448
KUBELET_HEALTH, KUBELET = 10248, 10250
KUBE_PROXY_METRICS, KUBE_PROXY_HEALTH = 10249, 10256
CONTROLLER_MANAGER, SCHEDULER = 10257, 10259
KUBE_ROUTER_HEALTH = 20244
CILIUM_PEERS, CILIUM_HEALTH = 4240, 9879
METALLB_PEERS = 7946
REGISTRY_SYNC = 22000
IPVS_SYNC = 8848
NODE_EXPORTER = 19100
"""Not node_exporter's default port, because hosts may already run their own."""
IP_PROTOCOLS = {"ipip": "4", "vrrp": "112"}
"""The numbers of the protocols that have no ports."""


@dataclass(frozen=True, slots=True)
class Hosts:
    """A set of hosts in the manual's table of ports; `include` tells whether a cluster host is in it (default: no)."""

    name: str
    include: Callable[[Cluster, Host], bool] = lambda _cluster, _host: False
    pods: bool = False
    """Whether pods are in the set. They reach other hosts with the address of their node."""
    outside: Literal["nobody", "listed", "anyone"] = "nobody"
    """The clients outside the cluster that are in the set; `listed` are those in `host.firewall_clients`."""


def _nodes_with(what: str, applies: Callable[[Settings], bool]) -> Hosts:
    return Hosts(f"nodes, with {what}", lambda cluster, host: host.is_node and applies(cluster.settings))


LOOPBACK = Hosts("loopback only")
_CLIENTS = Hosts("clients of applications", outside="anyone")
_API_CLIENTS = Hosts("all hosts, pods and API clients", lambda _, _host: True, pods=True, outside="listed")
_REGISTRY_CLIENTS = replace(_API_CLIENTS, name="all hosts, and clients that push images")
_ETCD = Hosts("etcd hosts", lambda _, host: host.is_etcd)
_ETCD_CLIENTS = Hosts("etcd and control-plane hosts", lambda _, host: host.is_etcd or host.is_control_plane)
_CONTROL_PLANE = Hosts("control-plane hosts", lambda _, host: host.is_control_plane)
_KUBELET_CLIENTS = replace(_CONTROL_PLANE, name="control-plane hosts; pods that read metrics", pods=True)
_SCRAPERS = Hosts("pods", pods=True, outside="listed")
_ALL = Hosts("all hosts", lambda _cluster, _host: True)
_NODES = Hosts("nodes", lambda _, host: host.is_node)
_VXLAN = _nodes_with("flannel's VXLAN", lambda s: s.network.has_flannel and s.flannel.backend == "vxlan")
_WIREGUARD = _nodes_with("flannel's WireGuard", lambda s: s.network.has_flannel and s.flannel.backend == "wireguard")
_WIREGUARD6 = Hosts(
    f"{_WIREGUARD.name} and dual stack",
    lambda c, host: c.settings.network.is_dual_stack and _WIREGUARD.include(c, host),
)
_CILIUM = _nodes_with("Cilium", lambda s: s.network.cni == CILIUM)
_CILIUM_VXLAN = _nodes_with("Cilium's VXLAN", lambda s: s.network.cni == CILIUM and s.is_tunnelled)
_CILIUM_CLIENTS = Hosts("nodes, load balancers", lambda _, host: host.is_node or host.is_load_balancer, pods=True)
_KUBE_PROXIES = _nodes_with("kube-proxy", lambda s: s.has_kube_proxy)
_SPEAKERS = _nodes_with("MetalLB", lambda s: settings_of(s.addons, METALLB) is not None)
_POLICIES = _nodes_with("network policies", lambda s: has_kube_router(s.addons))
_MONITORED = Hosts("all hosts, with monitoring", lambda c, _: settings_of(c.settings.addons, "monitoring") is not None)
_VIP = Hosts("hosts that may hold a VIP", holds_vip)
_PROXIES = Hosts("hosts with an API proxy", has_proxy)
_BALANCERS = Hosts("load balancers", lambda _, host: host.is_load_balancer)
_NGINX_BALANCERS = Hosts("load balancers, without LVS", lambda c, host: host.is_load_balancer and has_proxy(c, host))
_DIRECTORS = Hosts("load balancers, with LVS", lambda c, host: host.is_load_balancer and c.lvs is not None)
_SYNCED = Hosts(
    "load balancers, with LVS and `connection_sync`",
    lambda c, host: host.is_load_balancer and c.lvs is not None and c.lvs.connection_sync,
)
_REAL_SERVERS = Hosts("control-plane hosts, with LVS", lambda c, host: host.is_control_plane and c.lvs is not None)
_TUNNEL_ENDS = Hosts(
    "control-plane hosts, with LVS's `method: tunnel`",
    lambda c, host: host.is_control_plane and c.lvs is not None and c.lvs.method == "tunnel",
)
_LOCAL_PROXIES = Hosts(
    "workers, with a local endpoint", lambda c, host: host.is_node and not host.is_control_plane and has_proxy(c, host)
)
_EDGES = Hosts("load balancers, with applications", has_application_proxy)
_REGISTRIES = Hosts("control-plane hosts, with a registry", has_registry)


def _with_registry(hosts: Hosts) -> Hosts:
    return Hosts(f"{hosts.name} and with a registry", lambda c, host: c.settings.registry.on and hosts.include(c, host))


@dataclass(frozen=True, slots=True)
class Port:
    """A port, the hosts that use it, and the hosts that must reach it."""

    number: int
    component: str
    purpose: str
    on: Hosts
    sources: Hosts = LOOPBACK
    protocol: str = "tcp"
    setting: str = ""
    """The inventory key that changes the number."""
    listens: bool = True
    """Whether a daemon binds the port, so that it must be free. Otherwise the kernel or a pod gets the packets."""
    required: bool = True
    """Whether `preflight` refuses a firewall that blocks the port."""


def declared_ports(settings: Settings) -> tuple[Port, ...]:
    """All ports that a host may use, with the numbers from these settings."""
    api = settings.endpoint.backend_port
    api_key = f"cluster.endpoint.{'apiserver_port' if settings.endpoint.apiserver_port else 'port'}"
    cilium = settings_of(settings.addons, CILIUM)
    cilium_port: Any = getattr(cilium, "port", known_addons()[CILIUM].settings["port"].default)
    wireguard, wireguard6 = settings.flannel.wireguard_ports
    api_ports = (
        ("kube-apiserver", "the API", _CONTROL_PLANE, _API_CLIENTS),
        ("nginx", "the proxy to the API", _NGINX_BALANCERS, _API_CLIENTS),
        ("nginx", "the proxy to the API", _LOCAL_PROXIES, LOOPBACK),
    )
    registry_hosts = (
        (_REGISTRIES, _REGISTRY_CLIENTS),
        (_with_registry(_NGINX_BALANCERS), _REGISTRY_CLIENTS),
        (_with_registry(_LOCAL_PROXIES), LOOPBACK),
    )
    return (
        *(Port(api, *row, setting=api_key) for row in api_ports),
        Port(api, "IPVS", "the API", _DIRECTORS, _API_CLIENTS, setting=api_key, listens=False),
        *(
            Port(settings.registry.port, "registry", "the image registry", *hosts, setting="registry.port")
            for hosts in registry_hosts
        ),
        Port(REGISTRY_SYNC, "Syncthing", "copies of the registry's images", _REGISTRIES, _CONTROL_PLANE),
        Port(ETCD_CLIENT, "etcd", "etcd's clients", _ETCD, _ETCD_CLIENTS),
        Port(ETCD_PEER, "etcd", "etcd's peers", _ETCD, _ETCD),
        Port(RELAY, "relay", "files for other hosts, during a run", _ETCD_CLIENTS, _ALL, listens=False, required=False),
        Port(KUBELET, "kubelet", "kubelet", _NODES, _KUBELET_CLIENTS),
        Port(
            KUBE_PROXY_HEALTH,
            "kube-proxy",
            "kube-proxy's health",
            _KUBE_PROXIES,
            Hosts(f"{_VIP.name}, external load balancers", holds_vip, outside="listed"),
            required=False,  # keepalived's isolation check also probes the apiservers and kubelets
        ),
        Port(settings.flannel.port, "flannel", "flannel's VXLAN", _VXLAN, _NODES, "udp", "flannel.port"),
        Port(wireguard, "flannel", "flannel's WireGuard", _WIREGUARD, _NODES, "udp", "flannel.wireguard_port"),
        Port(wireguard6, "flannel", "flannel's WireGuard over IPv6", _WIREGUARD6, _NODES, "udp", required=False),
        Port(cilium_port, "Cilium", "Cilium's VXLAN", _CILIUM_VXLAN, _NODES, "udp", "addons.cilium.port"),
        Port(CILIUM_PEERS, "Cilium", "health checks", _CILIUM, _CILIUM_CLIENTS, listens=False, required=False),
        *(
            Port(int(number), "the pod network", "the pod network", _NODES, _NODES, protocol, listens=False)
            for number, _, protocol in (text.partition("/") for text in settings.network.cni_ports)
        ),
        *(
            Port(METALLB_PEERS, "MetalLB", "failure detection", _SPEAKERS, _NODES, protocol, listens=False)
            for protocol in ("tcp", "udp")
        ),
        Port(0, "keepalived", "VIP failover", _VIP, _VIP, "vrrp", listens=False),
        Port(0, "IPVS", "the tunnel to the API", _TUNNEL_ENDS, _BALANCERS, "ipip", listens=False, required=False),
        Port(PROXY_FOR_DIRECTORS, "nginx", "the load balancers' connections", _REAL_SERVERS, _BALANCERS),
        Port(
            IPVS_SYNC, "IPVS", "connection sync, by multicast to 224.0.0.81", _SYNCED, _BALANCERS, "udp", listens=False
        ),
        *(Port(number, "application proxy", "applications", _EDGES, _CLIENTS) for number in (HTTP_PORT, HTTPS_PORT)),
        *(
            Port(application.port, "application proxy", f"the application {name}", _EDGES, _CLIENTS)
            for name, application in settings.applications.items()
            if application.port
        ),
        *_metrics_ports(settings, "etcd", "etcd's metrics", _ETCD),
        Port(PROXY_HEALTH, "nginx", "the proxy's health", _PROXIES),
        Port(EDGE_HEALTH, "nginx", "the application proxy's health", _EDGES),
        Port(KUBECONFIG_WEBHOOK, "nginx", "the check for revoked kubeconfigs", _CONTROL_PLANE),
        Port(KUBELET_HEALTH, "kubelet", "kubelet's health", _NODES),
        *_metrics_ports(settings, "kube-proxy", "kube-proxy's metrics", _KUBE_PROXIES),
        *_metrics_ports(settings, "kube-controller-manager", "kube-controller-manager", _CONTROL_PLANE),
        *_metrics_ports(settings, "kube-scheduler", "kube-scheduler", _CONTROL_PLANE),
        Port(NODE_EXPORTER, "node_exporter", "host metrics", _MONITORED),
        Port(KUBE_ROUTER_HEALTH, "kube-router", "the health of network policies", _POLICIES),
    )


def metrics_settings(settings: Settings) -> dict[str, MetricsSetting]:
    """Where the inventory has each daemon serve its metrics, by the daemon's name."""
    keys = {
        "etcd": ("etcd.extra_args.listen-metrics-urls", ETCD_METRICS),
        "kube-proxy": ("kube_proxy.config.metricsBindAddress", KUBE_PROXY_METRICS),
        "kube-controller-manager": ("kube_controller_manager.extra_args.bind-address", CONTROLLER_MANAGER),
        "kube-scheduler": ("kube_scheduler.extra_args.bind-address", SCHEDULER),
    }
    return {daemon: MetricsSetting.read(settings, *row) for daemon, row in keys.items()}


def _metrics_ports(settings: Settings, daemon: str, purpose: str, on: Hosts) -> list[Port]:
    return [
        Port(number, daemon, purpose, on, LOOPBACK if addresses == {LOCALHOST} else _SCRAPERS, required=False)
        for number, addresses in metrics_settings(settings)[daemon].addresses.items()
    ]


def listening_ports(cluster: Cluster, host: Host) -> list[Port]:
    """The ports that the cluster's daemons bind on a host."""
    return [port for port in declared_ports(cluster.settings) if port.listens and port.on.include(cluster, host)]


def overlay_ports(cluster: Cluster) -> list[Port]:
    """The UDP ports that must be open between all nodes, such as that of VXLAN."""
    ports = (port for port in declared_ports(cluster.settings) if port.protocol == "udp" and port.sources is _NODES)
    return [
        port for port in ports if port.required and any(port.on.include(cluster, node) for node in cluster.nodes[:1])
    ]


def ports_table() -> str:
    """The manual's Markdown table of ports, with the default numbers."""
    settings = Settings()
    rows = [
        ("port", "protocol", "component", "on", "from"),
        ("---",) * 5,
        ("22 (`ssh.port`)", "tcp", "sshd", "all hosts", "the control machine or its jump host"),
        ("any free port", "tcp", "artifact server", "the control machine", "all hosts; if blocked, they use SSH"),
        (f"{settings.network.node_ports} (`network.node_ports`)", "tcp, udp", "NodePorts", "nodes", _CLIENTS.name),
        ("`network.cni_ports`", "tcp, udp", "your own pod network", "nodes", "nodes"),
        ("`applications.NAME.port`", "tcp", "application proxy", _EDGES.name, _CLIENTS.name),
    ]
    for port in declared_ports(settings):
        number = str(port.number or f"IP protocol {IP_PROTOCOLS[port.protocol]}")
        number += f" (`{port.setting}`)" if port.setting else ""
        component = port.purpose if port.component in port.purpose else f"{port.component}: {port.purpose}"
        rows.append((number, port.protocol, component, port.on.name, port.sources.name))
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)
