"""Scheduled drills: a systemd timer on an operations host, or a CronJob in another Kubernetes cluster."""

import re
import shlex
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address
from pathlib import PurePath

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster, Host, Sudo
from kbootstrap.render.renderer import render
from kbootstrap.transport.ssh import connect
from kbootstrap.transport.timeouts import Timeouts
from kbootstrap.workflows.hosts.passwords import sudo_passwords
from kbootstrap.workflows.timers import (
    LocalSystemd,
    RemoteSystemd,
    Systemd,
    TimerJob,
    calendar_expression,
    inherited_environment,
)

_SERVICE = ("KillMode=mixed", "KillSignal=SIGINT", "TimeoutStopSec=15min")
"""Stopping the service acts like Ctrl-C and waits until the fault is undone."""

_LOGIN = re.compile(r"(?:(?P<user>[^@\s]+)@)?(?P<host>[^@:\s]+)(?::(?P<port>\d{1,5}))?")

INSTALLED_HINT = "install kbootstrap, the inventory and the SSH keys that it references on that host"


@dataclass(frozen=True, slots=True)
class Suite:
    """A drill suite to run: the executable, the inventory path on the machine that runs it, and additional options."""

    cluster: str
    program: tuple[str, ...]
    inventory: PurePath
    options: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)

    @property
    def command(self) -> tuple[str, ...]:
        return (*self.program, "drill", "suite", "--inventory", str(self.inventory), *self.options)


@dataclass(frozen=True, slots=True)
class _CronJob:
    name: str
    cluster: str
    schedule: str
    image: str
    command: tuple[str, ...]
    directory: str
    state: str


def unit_name(cluster: str) -> str:
    """Return the name, without suffix, of the systemd timer and service that run a cluster's drills."""
    return f"kbootstrap-drill-{cluster}"


def timer_job(suite: Suite, calendar: str, on_failure: tuple[str, ...] = ()) -> TimerJob:
    """Build the timer job for a drill suite. A missed run is skipped, because it would fall into working hours."""
    return TimerJob(
        unit=unit_name(suite.cluster),
        title=f"Failover drills of {suite.cluster}",
        calendar=calendar_expression(calendar),
        command=suite.command,
        environment=suite.environment,
        service=_SERVICE,
        on_failure=on_failure,
    )


def cronjob(suite: Suite, schedule: str, image: str) -> str:
    """Render a drill suite as a CronJob manifest, to be applied to a cluster other than the one under test."""
    directory, state = "/etc/kbootstrap", "/var/lib/kbootstrap"
    there = replace(suite, program=("kbootstrap",), inventory=PurePath(directory, "inventory.yml"))
    context = _CronJob(unit_name(suite.cluster), suite.cluster, schedule, image, there.command, directory, state)
    return render("schedule/cronjob.yaml.j2", context).decode()


def local_suite(cluster: str, inventory: PurePath, options: tuple[str, ...]) -> Suite:
    """Build a drill suite that runs on this machine, with the current interpreter and environment."""
    return Suite(cluster, (sys.executable, "-m", "kbootstrap.cli.main"), inventory, options, inherited_environment())


def suite_of(cluster: str, inventory: PurePath, options: tuple[str, ...], systemd: Systemd) -> Suite:
    """Build a drill suite for the machine that `systemd` manages. Raises CommandFailed if it cannot run there."""
    if not isinstance(systemd, RemoteSystemd):
        return local_suite(cluster, inventory, options)
    connection = systemd.connection
    found = connection.run("command -v kbootstrap").require("kbootstrap is not on the host's PATH", hint=INSTALLED_HINT)
    connection.run(shlex.join([found.text, "validate", "--inventory", str(inventory)])).require(
        f"the inventory cannot be used on the host: `kbootstrap validate` fails for {inventory}", hint=INSTALLED_HINT
    )
    return Suite(cluster, (found.text,), inventory, options, {"HOME": "/root", "USER": "root"})


@contextmanager
def operations_host(cluster: Cluster, login: str | None) -> Iterator[Systemd]:
    """Yield the systemd that is to schedule drills: the local one, or that of `login` (`[user@]host[:port]`).

    `login` is reached with the SSH settings of the cluster's hosts. Raises InvalidInput if it is one of those hosts:
    a drill could disrupt the machine that has to undo it.
    """
    if login is None:
        yield LocalSystemd()
        return
    connection = connect(
        host_of(cluster, login),
        timeouts=Timeouts(connect=cluster.settings.timeouts.connect_seconds),
        sudo_password=sudo_passwords(),
    )
    try:
        yield RemoteSystemd(connection)
    finally:
        connection.close()


def host_of(cluster: Cluster, login: str) -> Host:
    """Build a Host outside the cluster from `[user@]host[:port]`, with the first cluster host's SSH defaults."""
    match = _LOGIN.fullmatch(login)
    if match is None:
        raise InvalidInput(f"--host: {login!r} is not [user@]host[:port]")
    name = match["host"]
    if name in {part for host in cluster.hosts for part in (host.name, str(host.address), host.ssh_address)}:
        raise InvalidInput(
            f"--host: {name} is a host of the cluster: a drill could disrupt the machine that has to undo it",
            hint="use a host outside the cluster, such as your workstation",
        )
    ssh = cluster.hosts[0].ssh
    user = match["user"] or ssh.user
    sudo = Sudo.NONE if user == "root" else Sudo.NOPASSWD if ssh.sudo is Sudo.NONE else ssh.sudo
    ssh = replace(ssh, user=user, port=int(match["port"] or ssh.port), sudo=sudo)
    return Host(name, IPv4Address(0), frozenset(), ssh, ssh_address=name)
