"""Consistency checks for an inventory's applications: names, ports, load balancers and ingress controllers."""

from collections.abc import Iterator

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections import addons
from kbootstrap.model.sections.applications import HTTP_PORT, HTTPS_PORT
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.model.yaml.document import Location

_APPLICATIONS, _CONTROLLERS = "applications", "ingress_controllers"
_NONE = "`addons: {traefik: {}}` installs one"


def check_load_balancers(cluster: Cluster) -> Iterator[Problem]:
    """Check that there are load balancers to expose the applications."""
    if cluster.settings.applications and not cluster.load_balancers:
        hint = "two hosts with roles: [load-balancer], and cluster: {endpoint: {mode: external, vip: ADDRESS}}"
        yield Problem.at((_APPLICATIONS,), "no host has the role load-balancer to expose applications", hint)


def check_server_names(cluster: Cluster) -> Iterator[Problem]:
    """Check that each server name belongs to one application."""
    owners: dict[str, str] = {}
    for name, application in cluster.settings.applications.items():
        for index, server_name in enumerate(application.server_names):
            owner = owners.setdefault(server_name, name)
            where = (_APPLICATIONS, name, "server_names", index)
            if owner != name:
                yield Problem.at(
                    where, f"{server_name} is already used by {owner}", "a name belongs to one application"
                )
            elif server_name in application.server_names[:index]:
                yield Problem.at(where, f"{server_name} is listed twice", "remove one of them")


def check_controllers(cluster: Cluster) -> Iterator[Problem]:
    """Check that applications use ingress controllers that the inventory defines."""
    known = cluster.ingress_controllers
    for name, application in cluster.settings.applications.items():
        if application.ingress is None:
            continue
        controller = known.get(application.ingress)
        if controller is None:
            better = did_you_mean(application.ingress, known)
            hint = f"did you mean {better!r}?" if better else f"available: {', '.join(known)}" if known else _NONE
            where = (_APPLICATIONS, name, "ingress")
            yield Problem.at(where, f"{application.ingress!r} is not an ingress controller in this inventory", hint)
        elif application.protocol == "tls" and controller.takes_tls is None:
            message = f"the ingress controller {application.ingress} has no NodePort for TLS"
            yield Problem.at((_CONTROLLERS, application.ingress), message, "tls_node_port: …")


def check_node_ports(cluster: Cluster) -> Iterator[Problem]:
    """Check that each NodePort is unique and within the cluster's range."""
    written = cluster.settings.network.node_ports
    first, last = (int(part) for part in written.split("-"))
    owners: dict[int, str] = {}
    for where, owner, port in _node_ports(cluster):
        if not first <= port <= last:
            yield Problem.at(where, f"{port} is outside network.node_ports {written}", "use a port in that range")
        known = owners.setdefault(port, owner)
        if known != owner:
            hint = "use another port; applications that share an ingress controller set `ingress`, not `node_port`"
            yield Problem.at(where, f"{port} is already the NodePort of {known}", hint)


def _node_ports(cluster: Cluster) -> Iterator[tuple[Location, str, int]]:
    yield from addons.node_ports(cluster.settings.addons)
    for name, controller in cluster.settings.ingress_controllers.items():
        for key in ("node_port", "tls_node_port"):
            if port := getattr(controller, key):
                yield (_CONTROLLERS, name, key), f"the ingress controller {name}", port
    for name, application in cluster.settings.applications.items():
        if application.node_port is not None:
            yield (_APPLICATIONS, name, "node_port"), name, application.node_port


def check_ports(cluster: Cluster) -> Iterator[Problem]:
    """Check that each port on the load balancers has one owner."""
    owners = {host.ssh.port: "sshd" for host in cluster.load_balancers}
    owners |= {HTTP_PORT: "http", HTTPS_PORT: "https", cluster.settings.endpoint.port: "the API"}
    for name, application in cluster.settings.applications.items():
        if application.port is None:
            continue
        owner = owners.setdefault(application.port, name)
        if owner != name:
            where = (_APPLICATIONS, name, "port")
            yield Problem.at(where, f"{application.port} is already the port of {owner}", "use another port")


def check_api_port(cluster: Cluster) -> Iterator[Problem]:
    """Check that the API does not use the applications' HTTP or HTTPS port."""
    settings = cluster.settings
    if settings.endpoint.port in (HTTP_PORT, HTTPS_PORT) and settings.applications:
        where = ("cluster", "endpoint", "port")
        yield Problem.at(
            where, f"{settings.endpoint.port} is the applications' port", "give the API another, such as 6443"
        )
