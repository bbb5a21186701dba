"""Scheduled drills: a systemd timer on an operations host, or a CronJob in another Kubernetes cluster."""

from dataclasses import dataclass
from pathlib import PurePath

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.schedules import Installation, host_of
from kbootstrap.render.renderer import render

COMMAND = "drill suite"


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


def cronjob(cluster: str, options: tuple[str, ...], schedule: str, image: str) -> str:
    """Render a drill suite as a CronJob manifest, to be applied to a cluster other than the one under test."""
    directory, state = "/etc/kbootstrap", "/var/lib/kbootstrap"
    command = Installation(("kbootstrap",), PurePath(directory, "inventory.yml"), {}).command(COMMAND, *options)
    context = _CronJob(unit_name(cluster), cluster, schedule, image, command, directory, state)
    return render("schedule/cronjob.yaml.j2", context).decode()


def outside_host(cluster: Cluster, login: str) -> Host:
    """Return the host `[user@]host[:port]`. Raises InvalidInput if it belongs to the cluster."""
    host = host_of(cluster, login)
    if host.roles:
        raise InvalidInput(
            f"--host: {host.name} is a host of the cluster: a drill could disrupt the machine that has to undo it",
            hint="use a host outside the cluster, such as your workstation",
        )
    return host
