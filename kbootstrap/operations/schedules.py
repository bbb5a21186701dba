"""The machine that runs a scheduled command on an inventory: this one, or an operations host."""

import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from pathlib import Path, PurePath, PurePosixPath

from kbootstrap.errors import InvalidInput
from kbootstrap.hosts.passwords import sudo_passwords
from kbootstrap.model.cluster import Cluster, Host, Sudo
from kbootstrap.operations.timers import (
    LocalSystemd,
    RemoteSystemd,
    Systemd,
    TimerJob,
    calendar_expression,
    inherited_environment,
    install_timer,
    next_time,
    remove_timer,
    render_units,
)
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


@dataclass(frozen=True, slots=True)
class Schedule:
    """A command that the timer `unit` runs on a cluster, from `host` or this machine."""

    cluster: Cluster
    unit: str
    title: str
    command: str
    host: Host | None
    catch_up: bool = False

    def install(
        self,
        when: str,
        inventory: Path,
        remote_inventory: str | None,
        on_failure: list[str] | None,
        options: tuple[str, ...] = (),
        *,
        only_print: bool = False,
    ) -> str:
        """Install the timer and return its next run time, or with `only_print` return its units."""
        with operations_host(self.cluster, None if only_print else self.host) as systemd:
            there = find_installation(PurePosixPath(remote_inventory or inventory.absolute()), systemd)
            job = TimerJob(
                unit=self.unit,
                title=self.title,
                calendar=calendar_expression(when),
                command=there.command(self.command, *options),
                environment=there.environment,
                service=STOP_LIKE_CTRL_C,
                catch_up=self.catch_up,
                on_failure=tuple(on_failure or ()),
            )
            if only_print:
                return "\n".join(f"# {name}\n{unit.decode()}" for name, unit in render_units(job).items())
            return install_timer(job, systemd)

    def next_time(self, *, remove: bool = False) -> str:
        """Return the timer's next run time, after removing the timer if `remove`; empty if there is none."""
        with operations_host(self.cluster, self.host) as systemd:
            if remove:
                remove_timer(self.unit, systemd)
            return next_time(self.unit, systemd)
