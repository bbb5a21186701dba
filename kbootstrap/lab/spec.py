"""The specification of a lab: a name, a subnet and hosts. Read from a YAML file or generated from host counts."""

from collections import Counter
from collections.abc import Collection
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface
from pathlib import Path
from typing import Annotated, Any, Literal, Self

import yaml
from pydantic import BaseModel, ConfigDict, Field, ValidationError, model_validator

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.model.cluster import Role

RANGE = IPv4Network("198.18.0.0/15")
"""The RFC 2544 benchmarking CIDR, which does not collide with real LANs."""

RANGE6 = IPv6Address("2001:2::")
"""The start of the RFC 5180 benchmarking CIDR, a /48."""

_HALF = RANGE.num_addresses // 2

DEFAULT_SUBNET = IPv4Network("198.18.0.0/24")
CONTROL_MACHINE = 1
"""Offset of this machine's address in the subnet."""
VIP = 100
"""Offset in the subnet that is reserved for the API's virtual IP."""

Login = Literal["root", "admin", "deploy"]
"""The SSH user: `root`, `admin` (passwordless sudo), or `deploy` (whose password is its name)."""

Like = Literal["clean", "cloud", "installer", "used", "ubuntu", "rhel"]
"""The kind of host to imitate: clean, a cloud image, a Debian installer setup, a used host, Ubuntu, or Rocky Linux."""

Resolver = Literal["systemd-resolved", "dnsmasq"]
"""The local DNS resolver of a cloud-like host."""

Release = Annotated[str, Field(pattern=r"^[a-z]+$")]
"""The code name of a Debian release."""

Package = Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9+.-]+$")]
"""The name of a Debian package."""

Interface = Literal["eth0", "eth1"]

# Interface names are limited to 15 characters: a port is named after its host, and the uplink is "kbl-" plus the lab.
LAB_NAME = r"^[a-z][a-z0-9-]{0,10}$"
LabName = Annotated[str, Field(pattern=LAB_NAME)]
HostName = Annotated[str, Field(pattern=r"^[a-z][a-z0-9-]{0,14}$")]
Port = Annotated[int, Field(ge=1, le=65535)]


class _Frozen(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)


class Options(_Frozen):
    """Default settings for all hosts of a lab; a host may override them."""

    login: Login = "root"
    ssh_port: Port = 22
    like: Like = "clean"
    release: Release | None = None
    """The Debian code name, such as `trixie`. Defaults to this machine's release."""
    interfaces: Literal[1, 2] = 1
    default_route: Interface = "eth0"
    packages: tuple[Package, ...] = ()
    """Debian packages to preinstall on all hosts."""
    dual_stack: bool = False
    """Whether the hosts, this machine and the VIP have IPv6 addresses too."""


class Hardware(_Frozen):
    """The resources of a virtual machine. `memory` is in MiB; 512 is enough for a load balancer, not for Kubernetes."""

    memory: Annotated[int, Field(ge=256)] = 512
    cpus: Annotated[int, Field(ge=1)] = 1
    arch: Literal["amd64", "arm64"] = "amd64"
    """An arm64 machine is always emulated."""


class HostSpec(_Frozen):
    """The specification of a lab host: a container or, with `vm`, a virtual machine with its own kernel.

    `jump` names the only other host from which its sshd can be reached.
    """

    address: IPv4Address
    roles: tuple[Role, ...] = ()
    login: Login | None = None
    ssh_port: Port | None = None
    jump: HostName | None = None
    vm: Hardware | None = None
    like: Like | None = None
    release: Release | None = None
    interfaces: Literal[1, 2] | None = None
    default_route: Interface | None = None
    resolver: Resolver | None = None
    ufw: bool = False


class LabSpec(_Frozen):
    """The specification of a lab. The names of all its resources on this machine are derived from `name`."""

    name: LabName = "lab"
    subnet: IPv4Network = DEFAULT_SUBNET
    options: Options = Options()
    hosts: dict[HostName, HostSpec]

    @property
    def control_machine(self) -> IPv4Address:
        """This machine's address in the lab."""
        return self.subnet[CONTROL_MACHINE]

    @property
    def vip(self) -> IPv4Address:
        """The virtual IP that is reserved for the Kubernetes API."""
        return self.subnet[VIP]

    def ipv6(self, address: IPv4Address) -> IPv6Interface | None:
        """Return the IPv6 address that goes with an address of a dual-stack lab: 2001:2::11/64 for 198.18.0.11."""
        first = int(self.subnet.network_address)
        subnet, offset = (first - int(RANGE.network_address)) // 128, int(str(int(address) - first), 16)
        return IPv6Interface((RANGE6 + (subnet << 64) + offset, 64)) if self.options.dual_stack else None

    def login(self, host: str) -> Login:
        """Return the SSH user of `host`."""
        return self.hosts[host].login or self.options.login

    def ssh_port(self, host: str) -> int:
        """Return the SSH port of `host`."""
        return self.hosts[host].ssh_port or self.options.ssh_port

    def like(self, host: str) -> Like:
        """Return the kind of host that `host` imitates."""
        return self.hosts[host].like or self.options.like

    def release(self, host: str) -> Release | None:
        """Return the Debian release of `host`, or None for this machine's release."""
        return self.hosts[host].release or self.options.release or ("trixie" if self.like(host) == "ubuntu" else None)

    def second_address(self, host: str) -> IPv4Interface | None:
        """Return `host`'s second interface address, if any: the same offset in the other half of 198.18.0.0/15."""
        if (self.hosts[host].interfaces or self.options.interfaces) == 1:
            return None
        return IPv4Interface((int(self.hosts[host].address) ^ _HALF, self.subnet.prefixlen))

    def default_route(self, host: str) -> Interface:
        """Return the interface that carries the default route of `host`."""
        return self.hosts[host].default_route or self.options.default_route

    def resolver(self, host: str) -> Resolver | None:
        """Return the local DNS resolver of `host`, if any."""
        return (self.hosts[host].resolver or "systemd-resolved") if self.like(host) == "cloud" else None

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        if not self.subnet.subnet_of(RANGE) or self.subnet.num_addresses <= VIP:
            raise ValueError(f"subnet {self.subnet} must be within {RANGE} and have more than {VIP} addresses")
        if not self.hosts:
            raise ValueError("a lab needs a host")
        reserved = {
            self.subnet.network_address: "the network",
            self.subnet.broadcast_address: "broadcast",
            self.control_machine: "this machine",
            self.vip: "the VIP",
        }
        counts = Counter(host.address for host in self.hosts.values())
        for name, host in self.hosts.items():
            if host.address not in self.subnet:
                raise ValueError(f"{name}: {host.address} is not in {self.subnet}")
            if host.address in reserved:
                raise ValueError(f"{name}: {host.address} is reserved for {reserved[host.address]}")
            if counts[host.address] > 1:
                raise ValueError(f"{name}: the address {host.address} is used twice")
            if host.jump is not None and (host.jump == name or host.jump not in self.hosts):
                raise ValueError(f"{name}: jump host {host.jump} is not another host of this lab")
            if self.second_address(name) is None and self.default_route(name) == "eth1":
                raise ValueError(f"{name}: a default route through eth1 requires interfaces: 2")
            if self.second_address(name) is not None and (host.vm is not None or self.subnet.num_addresses > _HALF):
                raise ValueError(f"{name}: a second interface needs a container and a subnet of at most half {RANGE}")
            if self.options.dual_stack and host.vm is not None:
                raise ValueError(f"{name}: a dual-stack lab cannot have virtual machines")
            self._require_fitting_profile(name, host)
        return self

    def _require_fitting_profile(self, name: str, host: HostSpec) -> None:
        if host.resolver is not None and self.like(name) != "cloud":
            raise ValueError(f"{name}: the lab setting resolver requires like: cloud (imitate a cloud image)")
        if self.like(name) == "ubuntu" and self.release(name) not in ("trixie", "forky"):
            raise ValueError(f"{name}: like: ubuntu requires the release trixie, which is its default, or forky")
        if host.ufw and self.like(name) != "installer":
            raise ValueError(f"{name}: the lab setting ufw requires like: installer (a Debian installer setup)")


def read(path: Path) -> LabSpec:
    """Load a lab from a YAML file. Raises `InvalidInput` with every problem found."""
    try:
        return LabSpec.model_validate(yaml.safe_load(path.read_text()))
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
    except yaml.YAMLError as error:
        raise InvalidInput(f"{path} is not YAML: {error}") from error
    except ValidationError as error:
        raise InvalidInput(f"{path} does not describe a lab", _problems(error, str(path))) from error


def standard(
    *,
    name: str = "lab",
    subnet: IPv4Network = DEFAULT_SUBNET,
    options: Options | None = None,
    control_planes: int = 3,
    workers: int = 2,
    etcd: int = 0,
    load_balancers: int = 0,
    bare: int = 0,
    vm: Collection[str] = (),
    like: Collection[str] = (),
    release: Collection[str] = (),
) -> LabSpec:
    """Build a lab from host counts, at the default addresses: cp1 at .11, w1 .21, etcd1 .81, lb1 .91, bare1 .101.

    `bare` hosts have no role and are not in the inventory. Hosts whose name or role is in `vm` are virtual machines.
    `like` sets the kind of host to imitate: `cloud` for all, `w1=cloud` or `worker=cloud` for some.
    `release` sets the Debian release in the same way.
    Raises `InvalidInput` if the hosts do not fit, or if `vm`, `like` or `release` matches no host.
    """
    hosts: dict[str, dict[str, Any]] = {}
    for prefix, roles, offsets, count in (
        ("cp", [Role.CONTROL_PLANE], range(11, 21), control_planes),
        ("w", [Role.WORKER], range(21, 81), workers),
        ("etcd", [Role.ETCD], range(81, 91), etcd),
        ("lb", [Role.LOAD_BALANCER], range(91, 100), load_balancers),
        ("bare", [], range(VIP + 1, subnet.num_addresses - 1), bare),
    ):
        if not 0 <= count <= len(offsets):
            raise InvalidInput(
                f"cannot create {count} hosts named {prefix}1, {prefix}2, …: there are addresses for {len(offsets)}",
                hint="describe the lab in a file, with explicit addresses",
            )
        for number, offset in enumerate(offsets[:count], 1):
            hosts[f"{prefix}{number}"] = {"address": subnet[offset], "roles": roles}
    overrides: list[tuple[str, dict[str, object]]] = [(selector, {"vm": {}}) for selector in vm]
    for key, words in (("like", like), ("release", release)):
        overrides += [(selector, {key: value}) for selector, _, value in (word.rpartition("=") for word in words)]
    defaults = (options or Options()).model_dump()
    unknown = sorted(
        {selector for selector, _ in overrides if selector}
        - {*hosts, *(role for host in hosts.values() for role in host["roles"])}
    )
    if unknown:
        raise InvalidInput(f"{', '.join(unknown)}: no host of this lab has this name or role", hint=", ".join(hosts))
    for selector, value in overrides:
        selected = [host for name, host in hosts.items() if selector in (name, *host["roles"])]
        for target in selected if selector else [defaults]:
            target.update(value)
    try:
        return LabSpec.model_validate({"name": name, "subnet": subnet, "options": defaults, "hosts": hosts})
    except ValidationError as error:
        raise InvalidInput("invalid lab specification", _problems(error)) from error


def _problems(error: ValidationError, file: str | None = None) -> list[Problem]:
    return [
        Problem(f"{'.'.join(map(str, detail['loc']))}: {detail['msg']}".removeprefix(": "), file=file)
        for detail in error.errors()
    ]
