"""The files specific to each lab host, which are added to the shared base root file system."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.lab.keys import SSH_PORT
from kbootstrap.lab.spec import LabSpec

_ETC = PurePosixPath("etc")


@dataclass(frozen=True, slots=True)
class HostFile:
    """A file to write to one lab host's disk, with its path relative to the host's root."""

    path: PurePosixPath
    text: str
    mode: int = 0o644


def contents(spec: LabSpec, name: str, machine_id: str, authorized_key: str) -> Iterator[HostFile]:
    """Yield the files of host `name`, except its host key. `authorized_key` is the public key that may log in."""
    own, *aliases = _names(spec, name)
    yield HostFile(_ETC / "hostname", f"{own}\n")
    yield HostFile(_ETC / "hosts", f"127.0.0.1 localhost\n127.0.1.1 {' '.join((*aliases, own))}\n::1 localhost\n")
    yield from _resolver(spec, name)
    yield HostFile(_ETC / "machine-id", f"{machine_id}\n", mode=0o444)
    yield HostFile(_ETC / "ssh/authorized_keys.d" / spec.login(name), f"{authorized_key}\n")
    if spec.ssh_port(name) != SSH_PORT:
        yield HostFile(_ETC / "ssh/sshd_config.d/port.conf", f"Port {spec.ssh_port(name)}\n")
    jump = spec.hosts[name].jump
    if jump is not None:
        yield HostFile(
            _ETC / "nftables.conf",
            "table inet lab_jump {\n  chain input {\n    type filter hook input priority filter - 10;\n"
            f'    iif != "lo" tcp dport {spec.ssh_port(name)} ip saddr != {spec.hosts[jump].address} drop\n'
            "  }\n}\n",
        )
        yield HostFile(
            _ETC / "systemd/system/nftables.service.d/lab.conf", "[Service]\nExecStop=\nExecStop=/bin/true\n"
        )
    if spec.like(name) == "rhel":
        yield from _network_manager_and_firewalld(spec, name)
    if spec.hosts[name].ufw:  # enable it as an administrator would: allow SSH first
        yield HostFile(
            _ETC / "systemd/system/ufw.service.d/lab.conf",
            f"[Service]\nExecStart=\nExecStart=ufw allow {spec.ssh_port(name)}/tcp\nExecStart=ufw --force enable\n",
        )


def units(spec: LabSpec, name: str) -> Iterator[tuple[str, str]]:
    """Yield the units to enable only on host `name`, each with the target that wants it."""
    if spec.hosts[name].jump:
        yield "nftables.service", "sysinit.target"
    if spec.resolver(name):
        yield f"{spec.resolver(name)}.service", "multi-user.target"


def _network_manager_and_firewalld(spec: LabSpec, name: str) -> Iterator[HostFile]:
    """Yield NetworkManager's profile of eth0, and the SSH port for firewalld."""
    route = "route1=0.0.0.0/0\n" if spec.default_route(name) == "eth0" else ""
    yield HostFile(
        _ETC / "NetworkManager/system-connections/eth0.nmconnection",
        "[connection]\nid=eth0\ntype=ethernet\ninterface-name=eth0\n[ipv6]\nmethod=ignore\n[ipv4]\nmethod=manual\n"
        f"address1={spec.hosts[name].address}/{spec.subnet.prefixlen}\ndns={spec.control_machine}\n{route}",
        mode=0o600,
    )
    port = f'<port protocol="tcp" port="{spec.ssh_port(name)}"/>'
    yield HostFile(_ETC / "firewalld/services/ssh.xml", f"<service>{port}</service>\n")


def _names(spec: LabSpec, name: str) -> tuple[str, ...]:
    """Return the hostname and its aliases. On cloud hosts they differ from the name in the inventory."""
    match spec.like(name):
        case "cloud":
            own = f"ip-{str(spec.hosts[name].address).replace('.', '-')}"
            return own, f"{own}.ec2.internal"
        case "installer":
            return name, f"{name}.example.com"
    return (name,)


def _resolver(spec: LabSpec, name: str) -> Iterator[HostFile]:
    """Yield a lab host's DNS configuration files. The name server is this machine, which refuses queries immediately;
    CoreDNS would reject a resolv.conf without any server."""
    server = spec.control_machine
    match spec.resolver(name):
        case "systemd-resolved":  # its package creates resolv.conf
            yield HostFile(_ETC / "systemd/resolved.conf.d/lab.conf", f"[Resolve]\nDNS={server}\n")
        case "dnsmasq":
            yield HostFile(_ETC / "resolv.conf", "nameserver 127.0.0.1\n")
            settings = f"listen-address=127.0.0.1\nbind-interfaces\nno-resolv\nserver={server}\n"
            yield HostFile(_ETC / "dnsmasq.d/lab.conf", settings)
        case None:
            yield HostFile(_ETC / "resolv.conf", f"nameserver {server}\n")
