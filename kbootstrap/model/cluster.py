"""The cluster that an inventory means: every host resolved, every default filled in."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from datetime import datetime
from enum import StrEnum
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network
from itertools import islice
from pathlib import Path

from kbootstrap.model import addons
from kbootstrap.model.applications import Application, IngressController
from kbootstrap.model.load_balancer import Lvs, router_id
from kbootstrap.model.settings import Settings
from kbootstrap.model.versions import Version

TRIED_WORKERS = 30
"""Workers that a check tries from one host: all pairs of a thousand hosts are a million."""


class Role(StrEnum):
    """What a host is for."""

    CONTROL_PLANE = "control-plane"
    ETCD = "etcd"
    WORKER = "worker"
    LOAD_BALANCER = "load-balancer"


class HostKeys(StrEnum):
    """What to do with a host key that is not known yet. A key that has changed is always refused."""

    STRICT = "strict"
    ACCEPT_NEW = "accept-new"


class Sudo(StrEnum):
    """How a login becomes root."""

    NONE = "none"
    NOPASSWD = "nopasswd"
    PASSWORD = "password"  # noqa: S105 - a mode, not a password


class PasswordKind(StrEnum):
    """Where a password comes from."""

    PROMPT = "prompt"
    ENVIRONMENT = "env"
    FILE = "file"


@dataclass(frozen=True, slots=True)
class PasswordSource:
    """Where to get a password when it is needed; never the password itself."""

    kind: PasswordKind = PasswordKind.PROMPT
    name: str = ""
    """The environment variable's name, or the file's path. The file's last line break does not count."""


@dataclass(frozen=True, slots=True)
class Ssh:
    """How to log in to a host."""

    user: str = "root"
    port: int = 22
    identity_file: Path | None = None
    agent: bool = True
    config_file: Path | None = None
    known_hosts: Path | None = None
    host_keys: HostKeys | None = None
    """None: as the OpenSSH configuration says, or else strict."""
    jump: tuple[str, ...] = ()
    """Hosts to go through, outermost first, each `[user@]host[:port]`."""
    gates: Mapping[str, "Host"] = field(default_factory=dict, repr=False, compare=False)
    """The inventory's hosts as `jump` has them: their own settings hold for them there, too."""
    sudo: Sudo = Sudo.NONE
    sudo_password: PasswordSource | None = None
    """Set exactly when `sudo` is PASSWORD."""


@dataclass(frozen=True, slots=True)
class Taint:
    """A taint of a node."""

    key: str
    value: str
    effect: str

    def __str__(self) -> str:
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"


@dataclass(frozen=True, slots=True)
class Host:
    """One machine: its name in the cluster, its address towards the other hosts, and how to log in to it."""

    name: str
    address: IPv4Address
    roles: frozenset[Role]
    ssh: Ssh = Ssh()
    ssh_address: str | None = None
    """Where SSH finds it, when that is not `address`."""
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    variables: Mapping[str, object] = field(default_factory=dict)
    """The user's own values, for the templates of the user's own playbooks."""

    @property
    def is_control_plane(self) -> bool:
        return Role.CONTROL_PLANE in self.roles

    @property
    def is_etcd(self) -> bool:
        return Role.ETCD in self.roles

    @property
    def is_node(self) -> bool:
        """Whether a kubelet runs on it."""
        return self.is_control_plane or self.is_worker

    @property
    def is_load_balancer(self) -> bool:
        """Whether it holds virtual IPs in front of the cluster, and gives their connections to it."""
        return Role.LOAD_BALANCER in self.roles

    @property
    def is_worker(self) -> bool:
        """Whether it runs applications. A control-plane host that is a worker too is not tainted."""
        return Role.WORKER in self.roles

    @property
    def is_only_worker(self) -> bool:
        """Whether it runs applications, and nothing that other hosts need."""
        return self.roles == {Role.WORKER}


@dataclass(frozen=True)
class Cluster:
    """What should be. `hosts` is in the inventory's order; names and addresses are unique.

    When no host of the inventory has the etcd role, the control-plane hosts have it. Who has which role is asked
    several times for each host, and looked up once.
    """

    name: str
    kubernetes: Version
    hosts: tuple[Host, ...]
    settings: Settings = field(default_factory=Settings)
    certificates_since: datetime | None = None
    """Certificates that were issued earlier are issued anew; None: only those that run out."""
    inventory: str = field(default="", repr=False, compare=False)
    """The text that it was read from, kept so that it can be kept with backups; no secrets are in it."""
    all_pairs: bool = field(default=False, compare=False)
    """Whether checks try all hosts from each, however many there are."""

    def __getstate__(self) -> dict[str, object]:
        """For other processes, without what was looked up: a thread may add to that while this is being pickled."""
        return {one.name: getattr(self, one.name) for one in fields(self)}

    def host(self, name: str) -> Host:
        """The host of that name; raises KeyError."""
        return self._by_name[name]

    def peers(self, host: Host) -> tuple[Host, ...]:
        """The other hosts that checks try from this one: all, but only TRIED_WORKERS of the plain workers.

        Those that follow in the inventory come first, then those from its beginning. So every host is tried.
        """
        start, total = self._places[host.name], len(self.hosts)
        following = (self.hosts[(start + step) % total] for step in range(1, total))
        workers = islice(
            (other for other in following if other.is_only_worker), None if self.all_pairs else TRIED_WORKERS
        )
        needed = (*self.control_planes, *self.etcd_members, *self.load_balancers)
        names = {other.name for other in (*workers, *needed)} - {host.name}
        return tuple(map(self.host, sorted(names, key=lambda name: (self._places[name] - start) % total)))

    def around(self, host: Host) -> "Cluster":
        """With only the host and its peers: what checks of one host need, of a size that does not grow."""
        hosts = sorted((host, *self.peers(host)), key=lambda one: self._places[one.name])
        return replace(self, hosts=tuple(hosts), inventory="")

    @cached_property
    def _places(self) -> Mapping[str, int]:
        return {host.name: place for place, host in enumerate(self.hosts)}

    @cached_property
    def host_lines(self) -> str:
        """The hosts' addresses and names, as /etc/hosts has them."""
        return "".join(f"{host.address} {host.name}\n" for host in self.hosts)

    @cached_property
    def _by_name(self) -> Mapping[str, Host]:
        return {host.name: host for host in self.hosts}

    @cached_property
    def control_planes(self) -> tuple[Host, ...]:
        return tuple(host for host in self.hosts if host.is_control_plane)

    @cached_property
    def etcd_members(self) -> tuple[Host, ...]:
        return tuple(host for host in self.hosts if host.is_etcd)

    @cached_property
    def nodes(self) -> tuple[Host, ...]:
        return tuple(host for host in self.hosts if host.is_node)

    @cached_property
    def load_balancers(self) -> tuple[Host, ...]:
        return tuple(host for host in self.hosts if host.is_load_balancer)

    @property
    def vip_hosts(self) -> tuple[Host, ...]:
        """The hosts one of which holds each virtual IP; none where there is none."""
        if not self.vips:
            return ()
        return self.load_balancers if self.settings.endpoint.has_tier else self.control_planes

    @property
    def named_applications(self) -> Mapping[str, Application]:
        """The applications that clients ask for by name, at load balancers."""
        return {name: one for name, one in self.settings.applications.items() if one.server_names}

    @property
    def ingress_controllers(self) -> Mapping[str, IngressController]:
        """Those that applications may be behind: the inventory's own, and add-ons."""
        return {**addons.ingress_controllers(self.settings.addons), **self.settings.ingress_controllers}

    @property
    def enforces_policies(self) -> bool:
        """Whether NetworkPolicies hold: by an add-on, or by a network plugin of people's own."""
        return self.settings.network.enforces_policies or addons.enforce_policies(self.settings.addons)

    @property
    def vips(self) -> tuple[IPv4Address, ...]:
        """All virtual IPs: the endpoint's, further ones, and those that the endpoint had before."""
        endpoint, further = self.settings.endpoint, self.settings.load_balancer.instances.values()
        now = () if endpoint.vip is None else (endpoint.vip, *(instance.vip for instance in further))
        return (*now, *endpoint.former_vips)

    @property
    def lvs(self) -> Lvs | None:
        """How load balancers forward connections to the API in the kernel; None where Nginx does, or there are none."""
        return self.settings.load_balancer.lvs if self.load_balancers and self.settings.endpoint.vip else None

    @property
    def router_ids(self) -> tuple[int, ...]:
        """VRRP's, one for each of `vips`."""
        said = {one.vip: one.router_id for one in self.settings.load_balancer.instances.values()}
        if self.settings.endpoint.vip is not None:
            said[self.settings.endpoint.vip] = self.settings.keepalived.router_id
        return tuple(said.get(vip) or router_id(vip) for vip in self.vips)

    @property
    def endpoint_host(self) -> str:
        """Where clients outside the cluster find the API: VIP, load balancer, or the first apiserver."""
        endpoint = self.settings.endpoint
        if endpoint.vip is not None:
            return str(endpoint.vip)
        if endpoint.mode == "external" and endpoint.address is not None:
            return endpoint.address
        return str(self.control_planes[0].address)

    def api_server_for(self, host: Host) -> str:
        """`host:port` of the API for the daemons of `host` (kubelet, kube-proxy, flannel)."""
        endpoint = self.settings.endpoint
        return f"{'127.0.0.1' if endpoint.mode == 'local' else self.endpoint_host}:{endpoint.port}"

    @property
    def api_vips(self) -> tuple[IPv4Address, ...]:
        """The virtual IPs at which the API answers: the endpoint's, and those that it had before."""
        endpoint = self.settings.endpoint
        return (*(() if endpoint.vip is None else (endpoint.vip,)), *endpoint.former_vips)

    @property
    def registry_address(self) -> str:
        """`host:port` of the cluster's own image registry for clients outside: beside the API, where a proxy of ours
        answers there, else at the first control-plane host."""
        behind_endpoint = self.settings.endpoint.vip is not None and self.lvs is None
        host = self.endpoint_host if behind_endpoint else self.control_planes[0].address
        return f"{host}:{self.settings.registry.port}"

    @property
    def registry_names(self) -> tuple[str, ...]:
        """All addresses of the image registry that images may be named after."""
        return (*(f"{vip}:{self.settings.registry.port}" for vip in self.api_vips), *self.registries)

    @property
    def registries(self) -> tuple[str, ...]:
        """`host:port` of the image registry on each control-plane host."""
        return tuple(f"{host.address}:{self.settings.registry.port}" for host in self.control_planes)

    @property
    def domains(self) -> tuple[str, ...]:
        """The cluster's own domain, and those that it had before."""
        return (self.settings.network.domain, *self.settings.network.former_domains)

    @property
    def service_ranges(self) -> tuple[IPv4Network, ...]:
        """The range of Services, and those that they had before."""
        return (self.settings.network.services, *self.settings.network.former_services)

    @property
    def service_addresses(self) -> tuple[IPv4Address, ...]:
        """The `kubernetes` Service: the first address of each of `service_ranges`."""
        return tuple(dict.fromkeys(one[1] for one in self.service_ranges))

    @property
    def dns_addresses(self) -> tuple[IPv4Address, ...]:
        """The cluster DNS: the tenth address of each of `service_ranges`, by custom."""
        return tuple(dict.fromkeys(one[10] for one in self.service_ranges))
