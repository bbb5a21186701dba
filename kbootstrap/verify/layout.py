"""The expected state of a host, by role.

What a host runs comes from the components' declarations. Expectations about security and the kernel (public addresses,
subjects, file modes, flags, sysctls) are deliberately repeated here, so that a mistake in a component is noticed.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address

from kbootstrap.components.daemons import credentials, daemons
from kbootstrap.components.host.packages import wanted_packages
from kbootstrap.facts.system import python
from kbootstrap.health.status.balancing import is_director
from kbootstrap.model.cluster import (
    Cluster,
    Host,
    has_application_proxy,
    has_proxy,
    has_registry,
    holds_vip,
    is_real_server,
)
from kbootstrap.model.reference.metrics import ALL_ADDRESSES
from kbootstrap.model.reference.ports import KUBECONFIG_WEBHOOK, PROXY_FOR_DIRECTORS, listening_ports, metrics_settings
from kbootstrap.model.sections.load_balancer import Lvs
from kbootstrap.model.values.families import IpAddress
from kbootstrap.pki import paths

ETCD_PKI = paths.ETCD_CA_CERTIFICATE.parent
KUBELET_PKI = "/var/lib/kubelet/pki"

ANYWHERE = "any address"
"""The address of a socket that is bound to a wildcard address."""


@dataclass(frozen=True, slots=True)
class Port:
    """A TCP port and all the addresses on which it must be listening."""

    number: int
    owner: str
    addresses: frozenset[str]
    optional: bool = False
    """Whether it may be closed, since older clusters lack its daemon."""

    def __str__(self) -> str:
        return f"{self.owner}, {self.number}"


@dataclass(frozen=True, slots=True)
class RealServer:
    """A backend of an LVS director; `forwarding` is ipvsadm's flag for the method, followed by the weight."""

    name: str
    address: str
    forwarding: str

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class CertificateFile:
    """A certificate file, the CA that must have signed it, and the attributes that it must at least have."""

    path: str
    ca: str
    common_name: str
    organizations: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    addresses: tuple[IpAddress, ...] = ()
    server: bool = False
    client: bool = False

    def __str__(self) -> str:
        return self.path


@dataclass(frozen=True, slots=True)
class PrivatePath:
    """A file or directory that only its owner may access."""

    path: str
    owner: str = "root"

    def __str__(self) -> str:
        return self.path


@dataclass(frozen=True, slots=True)
class Sysctl:
    """A kernel parameter and the value that it must have."""

    name: str
    value: str

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class Flag:
    """A flag that a daemon must have been started with."""

    name: str
    value: str

    def __str__(self) -> str:
        return f"--{self.name}"


def modules(cluster: Cluster, host: Host) -> tuple[str, ...]:
    if cluster.lvs is not None and is_director(cluster, host):
        return ("ip_vs", f"ip_vs_{cluster.lvs.scheduler}")
    if not host.is_node:
        return ()
    return ("overlay", "br_netfilter", *(("ip_vs",) if cluster.settings.kube_proxy.mode == "ipvs" else ()))


def sysctls(cluster: Cluster, host: Host) -> tuple[Sysctl, ...]:
    wanted: dict[str, str] = {}
    if host.is_node:
        wanted |= {
            "net.ipv4.ip_forward": "1",
            "net.bridge.bridge-nf-call-iptables": "1",
            "kernel.panic": "10",
            "kernel.panic_on_oops": "1",
            "vm.overcommit_memory": "1",
        }
    if host.is_node and cluster.settings.network.is_dual_stack:
        wanted["net.ipv6.conf.all.forwarding"] = "1"
    if host.is_etcd:
        wanted["net.ipv4.tcp_thin_linear_timeouts"] = "1"
    if holds_vip(cluster, host):
        wanted["net.ipv4.ip_nonlocal_bind"] = "1"
    if is_real_server(cluster, host):
        wanted |= {"net.ipv4.conf.all.arp_ignore": "1", "net.ipv4.conf.all.arp_announce": "2"}
    if cluster.lvs is not None and is_director(cluster, host):
        wanted |= {"net.ipv4.ip_forward": "1", **_lvs_sysctls(cluster.lvs)}
    return tuple(Sysctl(*pair) for pair in (wanted | cluster.settings_for(host).host.sysctls).items())


def _lvs_sysctls(lvs: Lvs) -> dict[str, str]:
    wanted = {f"net.ipv4.vs.expire_{what}": "1" for what in ("nodest_conn", "quiescent_template")}
    if lvs.connection_sync:
        wanted |= {"net.ipv4.vs.sync_threshold": "3 0", "net.ipv4.vs.sync_refresh_period": "2"}
    return wanted | ({"net.ipv4.vs.conntrack": "1"} if lvs.method == "nat" else {})


def real_servers(cluster: Cluster, host: Host) -> tuple[RealServer, ...]:
    """Return the entries that an LVS director's IPVS table must have while no host is in maintenance."""
    lvs = cluster.lvs
    if lvs is None or not is_director(cluster, host):
        return ()
    port = PROXY_FOR_DIRECTORS if lvs.method == "nat" else cluster.settings.endpoint.port
    forwarding = {"dr": "-g 100", "tunnel": "-i 100", "nat": "-m 100"}[lvs.method]
    return tuple(RealServer(item.name, f"{item.address}:{port}", forwarding) for item in cluster.control_planes)


def packages(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """The packages of a host, without the agent's Python: clusters of earlier releases are healthy without it."""
    return tuple(name for name in wanted_packages(cluster, host) if name != python.PACKAGE)


def units(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """Return the systemd units that must be active and enabled on the host, without the `.service` suffix."""
    return tuple(daemon.unit.removesuffix(".service") for daemon in daemons(cluster, host) if not daemon.optional)


def binaries(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """Return the components whose binaries the host must have under /opt/kbootstrap."""
    return tuple(binary.component for daemon in daemons(cluster, host) for binary in daemon.binaries)


def ports(cluster: Cluster, host: Host) -> tuple[Port, ...]:
    """Return the host's expected TCP ports and listen addresses: loopback only, unless listed in `public` below."""
    own, settings = str(host.address), cluster.settings
    public = {2379: {own, "127.0.0.1"}, 2380: {own}, 6445: {own}, 10250: {ANYWHERE}, 10256: {ANYWHERE}, 22000: {own}}
    for metrics in metrics_settings(settings).values():
        public |= {
            number: {ANYWHERE if address == ALL_ADDRESSES else address for address in addresses}
            for number, addresses in metrics.addresses.items()
        }
    is_wildcard = host.is_control_plane and settings.kube_apiserver.listens_everywhere
    public[cluster.apiserver_port] = {ANYWHERE} if is_wildcard else _api_addresses(cluster, host)
    if addresses := _registry_addresses(cluster, host):
        public[settings.registry.port] = addresses
    if has_application_proxy(cluster, host):
        applications = (item.port for item in settings.applications.values() if item.port)
        public |= {number: set(map(str, cluster.with_vips6(cluster.vips))) for number in (80, 443, *applications)}
    declared = (
        Port(
            port.number,
            port.component,
            frozenset(public.get(port.number, {"127.0.0.1"})),
            optional=port.number == KUBECONFIG_WEBHOOK,
        )
        for port in listening_ports(cluster, host)
        if port.protocol == "tcp"
    )
    return (*declared, *([Port(10255, "kubelet, read-only", frozenset())] if host.is_node else []))


def _registry_addresses(cluster: Cluster, host: Host) -> set[str]:
    addresses = {str(host.address)} if has_registry(cluster, host) else set()
    if cluster.settings.registry.on and has_proxy(cluster, host):
        addresses |= {"127.0.0.1"}
        addresses |= (
            {str(vip) for vip in cluster.api_vips} if holds_vip(cluster, host) and cluster.lvs is None else set()
        )
    return addresses


def _api_addresses(cluster: Cluster, host: Host) -> set[str]:
    listens_at_vip = is_real_server(cluster, host) if cluster.lvs is not None else holds_vip(cluster, host)
    return {
        *([str(host.address)] if host.is_control_plane else []),
        *(["127.0.0.1"] if has_proxy(cluster, host) else []),
        *(map(str, cluster.with_vips6(cluster.api_vips)) if listens_at_vip else []),
    }


def certificates(cluster: Cluster, host: Host) -> tuple[CertificateFile, ...]:
    """Return the certificate files that the host must have, except CA certificates and those inside kubeconfigs."""
    clients = (
        CertificateFile(f"{paths.PKI}/{name}.crt", str(paths.CA_CERTIFICATE), f"kbootstrap:{name}", client=True)
        for name in ("registry-client", "reporter")
    )
    known = (
        *_etcd_certificates(host),
        *_control_plane_certificates(cluster, host),
        _kubelet_certificate(cluster, host),
    )
    return _needed(cluster, host, (*known, *clients))


def _needed(cluster: Cluster, host: Host, files: Iterable[CertificateFile]) -> tuple[CertificateFile, ...]:
    needed = set(map(str, credentials(cluster, host)))
    return tuple(file for file in files if file.path in needed)


def _etcd_certificates(host: Host) -> tuple[CertificateFile, ...]:
    ca = str(paths.ETCD_CA_CERTIFICATE)
    addresses = (host.address, IPv4Address("127.0.0.1"))
    return (
        *(
            CertificateFile(f"{ETCD_PKI}/{name}.crt", ca, host.name, addresses=addresses, server=True, client=True)
            for name in ("server", "peer")
        ),
        CertificateFile(f"{ETCD_PKI}/healthcheck-client.crt", ca, "kube-etcd-healthcheck-client", client=True),
    )


def _control_plane_certificates(cluster: Cluster, host: Host) -> tuple[CertificateFile, ...]:
    serving = CertificateFile(
        f"{paths.PKI}/apiserver.crt",
        str(paths.CA_CERTIFICATE),
        "kube-apiserver",
        names=(
            "localhost",
            "kubernetes",
            "kubernetes.default.svc",
            *(f"kubernetes.default.svc.{domain}" for domain in cluster.domains),
            host.name,
        ),
        addresses=(
            IPv4Address("127.0.0.1"),
            host.address,
            *cluster.service_addresses,
            *cluster.with_vips6(cluster.api_vips),
        ),
        server=True,
    )
    clients = (
        ("apiserver-kubelet-client", paths.CA_CERTIFICATE, "kube-apiserver-kubelet-client"),
        ("apiserver-etcd-client", paths.ETCD_CA_CERTIFICATE, "kube-apiserver-etcd-client"),
        ("front-proxy-client", paths.FRONT_PROXY_CA_CERTIFICATE, "front-proxy-client"),
    )
    return (
        serving,
        *(CertificateFile(f"{paths.PKI}/{file}.crt", str(ca), name, client=True) for file, ca, name in clients),
    )


def _kubelet_certificate(cluster: Cluster, host: Host) -> CertificateFile:
    return CertificateFile(
        f"{KUBELET_PKI}/kubelet.crt",
        str(paths.CA_CERTIFICATE),
        f"system:node:{host.name}",
        ("system:nodes",),
        names=(host.name,),
        addresses=cluster.node_addresses(host),
        server=True,
    )


def kubeconfigs(cluster: Cluster, host: Host) -> tuple[CertificateFile, ...]:
    """Return the kubeconfigs that the host must have, each with the expected subject of its client certificate."""
    users = (
        ("admin", "kubernetes-admin", ("system:masters",)),
        ("controller-manager", "system:kube-controller-manager", ()),
        ("scheduler", "system:kube-scheduler", ()),
        ("kubelet", f"system:node:{host.name}", ("system:nodes",)),
        ("kube-proxy", "system:kube-proxy", ()),
        ("flannel", "flannel", ()),
        ("kube-router", "kube-router", ()),
    )
    known = (
        CertificateFile(f"{paths.KUBERNETES}/{file}.conf", str(paths.CA_CERTIFICATE), user, groups, client=True)
        for file, user, groups in users
    )
    return _needed(cluster, host, known)


def cas(_cluster: Cluster, host: Host) -> tuple[str, ...]:
    """Return the paths of the CA certificates that the host must have."""
    expected = [paths.CA_CERTIFICATE, paths.ETCD_CA_CERTIFICATE]
    expected += [paths.FRONT_PROXY_CA_CERTIFICATE] if host.is_control_plane else []
    return tuple(str(path) for path in expected)


def secrets(cluster: Cluster, host: Host) -> tuple[PrivatePath, ...]:
    """Return the host's files that hold a private or encryption key, which only their owner may access."""
    own = [certificate.path.replace(".crt", ".key") for certificate in certificates(cluster, host)]
    own += [kubeconfig.path for kubeconfig in kubeconfigs(cluster, host)]
    if host.is_control_plane:
        keys = (paths.CA_KEY, paths.ETCD_CA_KEY, paths.FRONT_PROXY_CA_KEY, paths.SERVICE_ACCOUNT_PRIVATE)
        own += [str(path) for path in (*keys, paths.ENCRYPTION_CONFIG)]
    if has_application_proxy(cluster, host):
        served = (name for name, item in cluster.settings.applications.items() if item.key)
        own += [f"/etc/kbootstrap/edge/{name}.key" for name in served]
    etcd_keys = {f"{ETCD_PKI}/server.key", f"{ETCD_PKI}/peer.key"}  # etcd owned them before 0.4
    return tuple(PrivatePath(path, "etcd" if path in etcd_keys else "root") for path in own)


def directories(cluster: Cluster, host: Host) -> tuple[PrivatePath, ...]:
    """Return the host's data and log directories that only their owner may access."""
    audited = host.is_control_plane and cluster.settings.kube_apiserver.audit_log_days > 0
    return (
        *((PrivatePath("/var/lib/etcd", "etcd"),) if host.is_etcd else ()),
        *((PrivatePath("/var/lib/kubelet"), PrivatePath(KUBELET_PKI)) if host.is_node else ()),
        *((PrivatePath("/var/log/kubernetes/audit"),) if audited else ()),
    )


def apiserver_flags(cluster: Cluster, _host: Host) -> tuple[Flag, ...]:
    """Return the main apiserver flags of CIS benchmark section 1.2, except those that the inventory overrides."""
    wanted: Mapping[str, str] = {
        "client-ca-file": str(paths.CA_CERTIFICATE),
        "etcd-cafile": str(paths.ETCD_CA_CERTIFICATE),
        "kubelet-certificate-authority": str(paths.CA_CERTIFICATE),
        "encryption-provider-config": str(paths.ENCRYPTION_CONFIG),
        "service-account-signing-key-file": str(paths.SERVICE_ACCOUNT_PRIVATE),
        "tls-min-version": "VersionTLS12",
        "profiling": "false",
    }
    overridden = {name.lstrip("-") for name in cluster.settings.kube_apiserver.extra_args}
    return tuple(Flag(name, value) for name, value in wanted.items() if name not in overridden)
