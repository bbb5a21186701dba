"""The machine that runs a scheduled command on an inventory: this one, or an operations host."""

import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from pathlib import PurePath

from kbootstrap.errors import InvalidInput
from kbootstrap.hosts.passwords import sudo_passwords
from kbootstrap.model.cluster import Cluster, Host, Sudo
from kbootstrap.operations.timers import LocalSystemd, RemoteSystemd, Systemd, inherited_environment
from kbootstrap.shell import sh
from kbootstrap.transport.ssh import connect
from kbootstrap.transport.timeouts import Timeouts

STOP_LIKE_CTRL_C = ("KillMode=mixed", "KillSignal=SIGINT", "TimeoutStopSec=15min")
"""Lines of a service unit, with which stopping it lets the command finish or undo what it has begun."""

_LOGIN = re.compile(r"(?:(?P<user>[^@\s]+)@)?(?P<host>[^@:\s]+)(?::(?P<port>\d{1,5}))?")
_INSTALLED_HINT = "install kbootstrap, the inventory and all files that it references on that host"


@dataclass(frozen=True, slots=True)
class Installation:
    """kbootstrap on a machine: its executable, the path of the inventory there, and the environment that it needs."""

    program: tuple[str, ...]
    inventory: PurePath
    environment: Mapping[str, str]

    def command(self, name: str, *options: str) -> tuple[str, ...]:
        """Return the command line that runs a command, such as `drill suite`, on the inventory."""
        return (*self.program, *name.split(), "--inventory", str(self.inventory), *options)


def find_installation(inventory: PurePath, systemd: Systemd | None = None) -> Installation:
    """Return kbootstrap on the machine of `systemd`, by default this one. Raises CommandFailed if it cannot run."""
    if not isinstance(systemd, RemoteSystemd):
        return Installation((sys.executable, "-m", "kbootstrap.cli.main"), inventory, inherited_environment())
    host = systemd.connection
    path = (
        host.run(sh(t"command -v kbootstrap"))
        .require("kbootstrap is not on the host's PATH", hint=_INSTALLED_HINT)
        .text
    )
    installation = Installation((path,), inventory, {"HOME": "/root", "USER": "root"})
    host.run(sh(t"{installation.command('validate')}")).require(
        f"the inventory cannot be used on the host: `kbootstrap validate` fails for {inventory}", hint=_INSTALLED_HINT
    )
    return installation


@contextmanager
def operations_host(cluster: Cluster, host: Host | None) -> Iterator[Systemd]:
    """Yield the systemd of a host, or of this machine."""
    if host is None:
        yield LocalSystemd()
        return
    connection = connect(host, timeouts=Timeouts.of(cluster), sudo_password=sudo_passwords())
    try:
        yield RemoteSystemd(connection)
    finally:
        connection.close()


def host_of(cluster: Cluster, login: str) -> Host:
    """Return the host `[user@]host[:port]`: the cluster's own, or one with the SSH settings of the cluster's first."""
    match = _LOGIN.fullmatch(login)
    if match is None:
        raise InvalidInput(f"--host: {login!r} is not [user@]host[:port]")
    name = match["host"]
    other = Host(name, IPv4Address(0), frozenset(), cluster.hosts[0].ssh, ssh_address=name)
    host = next((host for host in cluster.hosts if name in (host.name, str(host.address), host.ssh_address)), other)
    user = match["user"] or host.ssh.user
    sudo = Sudo.NONE if user == "root" else Sudo.NOPASSWD if host.ssh.sudo is Sudo.NONE else host.ssh.sudo
    return replace(host, ssh=replace(host.ssh, user=user, port=int(match["port"] or host.ssh.port), sudo=sudo))
