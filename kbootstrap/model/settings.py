"""The sections of an inventory that tune what gets installed, with their defaults.

Each is optional in the inventory. Defaults are for production on hosts with systemd; where a default is a
measured or published figure, its source stands beside it.
"""

import re
from ipaddress import IPv4Network
from math import ceil
from typing import Annotated, Any, Literal, Self

from pydantic import AfterValidator, BeforeValidator, Field, PlainValidator, WithJsonSchema, model_validator

from kbootstrap.model.addons import Addons
from kbootstrap.model.applications import Application, IngressController
from kbootstrap.model.backup import Backup
from kbootstrap.model.charts import Chart, ReleaseName
from kbootstrap.model.daemon_configs import KUBE_PROXY, KUBELET, typed_as
from kbootstrap.model.drills import Drills, Power
from kbootstrap.model.fields import (
    Address,
    AddressRange,
    Args,
    DnsLabel,
    DnsName,
    Duration,
    Environment,
    Interface,
    LabelKey,
    NonEmpty,
    Port,
    Refused,
    ReleasedVersion,
    download_address,
    http_address,
    listed,
)
from kbootstrap.model.host import HostPreparation
from kbootstrap.model.image_registry import ImageRegistry
from kbootstrap.model.load_balancer import LoadBalancer
from kbootstrap.model.manifest_sources import ManifestEntry
from kbootstrap.model.proxy import Proxy
from kbootstrap.model.registries import Registry, registry_name, split_login
from kbootstrap.model.section import Section as Section  # noqa: PLC0414 - engine/playbook.py has it from here
from kbootstrap.model.tenants import Tenant


def _without_spaces(written: object) -> object:
    return written.replace(" ", "") if isinstance(written, str) else written


def _batch_size(written: object) -> int | str:
    text = str(written).strip()
    if re.fullmatch(r"0*[1-9][0-9]{0,8}", text):
        return int(text)
    if percentage := re.fullmatch(r"([1-9][0-9]?|100) ?%", text):
        return f"{percentage[1]}%"
    raise Refused(f"{text!r} is not a batch size", "a number from 1, or a percentage from 1% to 100%")


Serial = Annotated[int | str, PlainValidator(_batch_size)]
"""So many at a time: a number, or a percentage."""


def _sizes(written: object) -> object:
    """One size, or several, also written as `1,10%`."""
    parts = listed(written) if isinstance(written, str) else written
    return parts if isinstance(parts, list | tuple) else (parts,)


Batches = Annotated[
    tuple[Serial, ...],
    BeforeValidator(_sizes),
    Field(min_length=1),
    WithJsonSchema({"type": ["integer", "string", "array"], "items": {"type": ["integer", "string"]}}),
]
"""The sizes of batches, one after another; the last one holds for all that follow."""


class Endpoint(Section):
    """How clients reach the API: a VIP on the control-plane hosts or in front of them, a proxy on every host, or one
    address that exists already.
    """

    mode: Literal["vip", "local", "external"] = Field(
        "local", description="default: vip with a vip, external with an address, else local"
    )
    vip: Address | None = Field(
        None, description="virtual IP, held by a control-plane host, in mode external by a load-balancer host"
    )
    address: DnsName | None = Field(None, description="name or address of a load balancer that exists already")
    port: Port = Field(6443, description="of the API, for clients")
    former_vips: tuple[Address, ...] = Field(
        (), description="virtual IPs that the API had before: it answers there too, until no client uses them"
    )

    @model_validator(mode="before")
    @classmethod
    def _infer_mode(cls, written: object) -> object:
        if not isinstance(written, dict) or "mode" in written:
            return written
        if written.get("vip") is not None:
            return {**written, "mode": "vip"}
        return {**written, "mode": "external"} if written.get("address") is not None else written

    @model_validator(mode="after")
    def _fits_its_mode(self) -> Self:
        allowed = {"vip": ("vip",), "external": ("address", "vip"), "local": ()}[self.mode]
        said = [key for key in ("vip", "address") if getattr(self, key) is not None]
        for key in said:
            if key not in allowed or len(said) > 1:
                raise Refused(f"{key!r} does not go with mode {self.mode}", "say 'vip' or 'address', not both")
        if allowed and not said:
            hint = f"{allowed[0]}: the address that clients use"
            raise Refused(f"mode {self.mode} needs {allowed[0]!r}", hint)
        return self

    @property
    def has_tier(self) -> bool:
        """Whether hosts with the role load-balancer hold the VIP, in front of the control plane."""
        return self.mode == "external" and self.vip is not None


class Keepalived(Section):
    """VRRP between the hosts that may have the VIP. Defaults: a power cut is survived in 0.8 s (median, measured)."""

    router_id: Annotated[int, Field(ge=1, le=255)] | None = Field(None, description="default: from the VIP")
    advert_interval: Annotated[float, Field(ge=0.05, le=10)] = Field(0.25, description="seconds")
    interface: Interface | None = Field(None, description="default: the one with the host's address")


class Network(Section):
    """Address ranges inside the cluster, and what joins them."""

    hosts: tuple[AddressRange, ...] = Field(
        (), description="subnets of the hosts and the VIP; default: not checked beyond plausibility"
    )
    pods: AddressRange = Field(IPv4Network("10.244.0.0/16"), description="addresses of pods")
    former_pods: tuple[AddressRange, ...] = Field(
        (), description="ranges that pods had before: `up` moves nodes out of them, one after another"
    )
    services: AddressRange = Field(
        IPv4Network("10.96.0.0/16"), description="addresses of Services: the first is the API's, the tenth DNS's"
    )
    former_services: tuple[AddressRange, ...] = Field(
        (), description="ranges that Services had before: they keep their addresses, until none has one there"
    )
    node_prefix: Annotated[int, Field(ge=16, le=30)] = Field(24, description="size of each node's pod range")
    domain: DnsName = Field("cluster.local", description="of the cluster's own DNS names")
    former_domains: tuple[DnsName, ...] = Field(
        (), description="domains that the cluster had before: their names and tokens work, until no pod uses them"
    )
    cni: Literal["flannel", "none"] = Field("flannel", description="pod network; none: install your own")
    former_cni: Literal["flannel"] | None = Field(
        None,
        description="pod network that the cluster had before: `up` moves the pods of one node after another to yours",
    )
    node_ports: Annotated[str, Field(pattern=r"^\d+-\d+$"), BeforeValidator(_without_spaces)] = Field(
        "30000-32767", description="ports of Services of type NodePort"
    )
    enforces_policies: bool = Field(
        False, description="a network plugin that you run enforces NetworkPolicies; flannel alone does not"
    )

    @property
    def has_flannel(self) -> bool:
        """Whether flannel runs on the nodes: for all pods, or for those that have not left it yet."""
        return "flannel" in (self.cni, self.former_cni)


class Flannel(Section):
    """The pod network of flannel."""

    backend: Literal["vxlan", "host-gw"] = Field(
        "vxlan", description="host-gw: plain routes, when all hosts are in one subnet"
    )
    port: Port = Field(8472, description="UDP, for vxlan")


class Etcd(Section):
    """etcd, where the cluster's state is.

    Heartbeat and election: a killed leader costs 0.5 s of writes (measured; 1.3 s at etcd's defaults).
    """

    heartbeat_ms: Annotated[int, Field(ge=10, le=10_000)] = Field(
        100, description="about the round-trip time between members, or more"
    )
    election_ms: Annotated[int, Field(ge=50, le=50_000)] = Field(
        500, description="silence after which another leader is elected; at least five heartbeats"
    )
    quota_bytes: Annotated[int, Field(ge=64 * 2**20)] = Field(
        8 * 2**30, description="size of the database at which writes are refused"
    )
    auto_compaction: Duration = Field(
        "8h", description="history that etcd keeps; apiservers leave 5 minutes of it, unless told otherwise"
    )
    extra_args: Args = Field({}, description="further flags, without dashes")
    environment: Environment = Field({}, description="of the process, e.g. GOGC: 200 for less work and more memory")


class ApiServer(Section):
    """kube-apiserver."""

    extra_sans: tuple[DnsName, ...] = Field((), description="further names and addresses in its certificate")
    extra_args: Args = Field({}, description="further flags, without dashes")
    environment: Environment = Field({}, description="of the process, e.g. GOGC: 200 for less work and more memory")
    audit_log_days: Annotated[int, Field(ge=0)] = Field(30, description="0 turns the audit log off")
    encryption: Literal["secretbox", "none"] = Field("secretbox", description="of Secrets at rest")
    shutdown_delay_seconds: Annotated[int, Field(ge=0, le=120)] = Field(
        10, description="how long it serves on after it has said that it is going to stop"
    )


class Component(Section):
    """A daemon with nothing to tune but its flags."""

    extra_args: Args = Field({}, description="further flags, without dashes")


class Kubelet(Section):
    """kubelet; `config` is merged over the KubeletConfiguration."""

    config: Annotated[dict[str, Any], typed_as(KUBELET)] = Field({}, description="keys of the KubeletConfiguration")
    extra_args: Args = Field({}, description="further flags, without dashes")


class KubeProxy(Section):
    """kube-proxy; `config` is merged over the KubeProxyConfiguration."""

    mode: Literal["nftables", "iptables", "ipvs"] = Field("nftables", description="how Services are forwarded")
    config: Annotated[dict[str, Any], typed_as(KUBE_PROXY)] = Field(
        {}, description="keys of the KubeProxyConfiguration"
    )


class Containerd(Section):
    """containerd."""

    registries: dict[Annotated[NonEmpty, AfterValidator(registry_name)], Registry] = Field(
        {}, description="by registry host, e.g. docker.io; _default: all that have no entry"
    )
    restrict_oom_score_adj: bool = Field(False, description="for hosts that may not lower oom_score_adj")


Companion = Literal[
    "etcd",
    "containerd",
    "runc",
    "cni-plugins",
    "crictl",
    "coredns",
    "pause",
    "flannel",
    "kube-router",
    "traefik",
    "local-path-provisioner",
    "metrics-server",
    "victoria-metrics",
    "vmagent",
    "vmalert",
    "vmalert-tool",
    "vmauth",
    "alertmanager",
    "kube-state-metrics",
    "victoria-logs",
    "vlagent",
    "busybox",
    "agnhost",
    "helm",
    "crane",
]
"""What is installed beside Kubernetes, by the catalogue's names."""


class Artifacts(Section):
    """Where binaries come from, in which versions, and how they get to the hosts."""

    source: Literal["auto", "release", "build", "cache"] = Field(
        "auto", description="release: the projects' downloads; build: from source; cache: only what is there"
    )
    mirror: Annotated[str, AfterValidator(download_address)] | None = Field(
        None, description="base address with the release layout unchanged"
    )
    versions: dict[Companion, ReleasedVersion] = Field(
        {}, description="other ones than those that were tried with the Kubernetes version, e.g. etcd: 3.6.15"
    )
    delivery: Literal["auto", "depot", "tunnel", "push"] = Field(
        "auto", description="depot: HTTP from this machine; tunnel: the same through SSH; push: over SSH"
    )
    servers: tuple[Annotated[str, AfterValidator(http_address)], ...] = Field(
        (), description="web servers with a copy of the cache, which hosts ask before this machine"
    )
    packages: Literal["auto", "host", "depot"] = Field(
        "auto", description="OS packages: from the host's own sources, or from this machine"
    )
    images: Literal["auto", "registry", "depot"] = Field(
        "auto", description="the cluster's own images: pulled by the hosts, or sent by this machine"
    )


class Certificates(Section):
    """Lifetimes. A certificate is renewed when less than `renew_before_days` are left."""

    authority_days: Annotated[int, Field(ge=365)] = Field(3650, description="of the CAs")
    days: Annotated[int, Field(ge=1)] = Field(365, description="of the certificates they sign")
    renew_before_days: Annotated[int, Field(ge=0)] = Field(60, description="less than `days`")


class Systemd(Section):
    """Limits of the units that kbootstrap writes."""

    limit_nofile: Annotated[int, Field(ge=1024)] = Field(1_048_576, description="open files of a daemon")


class Timeouts(Section):
    """Deadlines are multiplied by `scale`: above 1 for slow (emulated) hosts."""

    scale: Annotated[float, Field(ge=0.1, le=100)] = Field(
        1.0, description="factor for all deadlines; above one also for what daemons ask each other after their health"
    )
    connect_seconds: Annotated[float, Field(gt=0)] = Field(10.0, description="for an SSH connection to stand")

    def scaled(self, seconds: float) -> int:
        """A deadline in whole seconds, at least one, as tools on hosts want it."""
        return ceil(seconds * self.scale)

    @property
    def of_daemons(self) -> float:
        """The factor for what daemons on hosts wait for. Below one `scale` is for tests, and daemons do as always."""
        return max(1.0, self.scale)


class Upgrades(Section):
    """How `upgrade` and other rolling work goes from host to host."""

    batch: Batches = Field(
        (1,), description="workers at a time: a number, a percentage, or one after another, e.g. [1, 10%, 25%]"
    )
    apart: LabelKey | None = Field(
        None, description="label of nodes, e.g. topology.kubernetes.io/zone: a batch has workers of one value only"
    )
    pause_seconds: Annotated[int, Field(ge=0)] = Field(
        0, description="after each batch: the next one begins if its nodes are still well, and no pod fails"
    )
    max_failures: Annotated[int, Field(ge=0)] = Field(0, description="workers that may fail before no other is touched")
    drain_seconds: Annotated[int, Field(ge=1)] = Field(
        300, description="how long a node may take to give up its pods as their disruption budgets allow"
    )


class Tuning(Section):
    """The sections that stand at the top level of an inventory."""

    keepalived: Keepalived = Keepalived()
    network: Network = Network()
    proxy: Proxy = Proxy()
    flannel: Flannel = Flannel()
    etcd: Etcd = Etcd()
    kube_apiserver: ApiServer = ApiServer()
    kube_controller_manager: Component = Component()
    kube_scheduler: Component = Component()
    kubelet: Kubelet = Kubelet()
    kube_proxy: KubeProxy = KubeProxy()
    containerd: Containerd = Containerd()
    registry: ImageRegistry = ImageRegistry()
    artifacts: Artifacts = Artifacts()
    certificates: Certificates = Certificates()
    systemd: Systemd = Systemd()
    host: HostPreparation = HostPreparation()
    timeouts: Timeouts = Timeouts()
    upgrades: Upgrades = Upgrades()
    backup: Backup = Backup()
    power: Power = Power()
    drills: Drills = Drills()
    load_balancer: LoadBalancer = LoadBalancer()
    ingress_controllers: dict[DnsLabel, IngressController] = Field(
        {}, description="ingress controllers that applications are behind, by name"
    )
    applications: dict[DnsLabel, Application] = Field(
        {}, description="what the load balancers make reachable from outside, by name"
    )
    addons: Addons = Addons()
    manifests: dict[DnsLabel, ManifestEntry] = Field(
        {}, description="objects of your own, by a name of your choice: a file, a directory, a kustomization or a URL"
    )
    charts: dict[ReleaseName, Chart] = Field({}, description="Helm charts, by the names of their releases")
    tenants: dict[DnsLabel, Tenant] = Field({}, description="teams that share the cluster, by name")


class Settings(Tuning):
    """All tunable sections; in an inventory the endpoint stands under `cluster`."""

    endpoint: Endpoint = Endpoint()

    @property
    def has_inline_secrets(self) -> bool:
        """Whether the inventory's own text holds a password, so that diffs of it must be masked."""
        mirrors = (address for registry in self.containerd.registries.values() for address in registry.mirrors)
        has_login = any(split_login(address)[1] for address in (*mirrors, self.artifacts.mirror or ""))
        return has_login or any(target.inline_secrets for target in self.backup.targets.values())
