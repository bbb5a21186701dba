"""Whether registries, their mirrors and their credentials find each other."""

import re
from collections.abc import Iterator
from urllib.parse import urlsplit

from kbootstrap.model.applications import HTTP_PORT, HTTPS_PORT
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.finding import Finding
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.network_checks import taken_ports
from kbootstrap.model.registries import EVERY, Registry, split_login

_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:\d{1,5})?")
_DOCKER = ("index.docker.io", "registry.hub.docker.com", "hub.docker.com")
"""What Docker Hub is called elsewhere; images of its are `docker.io/…` to containerd."""
_WHERE = ("containerd", "registries")


def credentials(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """A user name comes with a password, and both go to servers that were meant."""
    for name, registry in cluster.settings.containerd.registries.items():
        where = (*_WHERE, name)
        if (registry.username is None) != (registry.password_file is None):
            yield Finding(where, "a registry needs both username and password_file, or neither")
        elif registry.username is not None and name == EVERY and not registry.mirrors:
            hint = "name the registry that they are for"
            yield Finding(where, "these credentials would be shown to every registry there is", hint)
        hosts = registry.mirror_hosts
        if registry.username is not None and len(hosts) > 1:
            hint = "credentials under the mirror's own name go to no other"
            yield Finding(where, f"{', '.join(sorted(hosts))} all get these credentials", hint, warning=True)


def inline_logins(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Passwords belong in files. The first release took them in a mirror's address, so those still work."""
    for name, registry in cluster.settings.containerd.registries.items():
        for index, (address, login) in enumerate(map(split_login, registry.mirrors)):
            if login is not None:
                hint = f"add an entry {urlsplit(address).netloc} with username and password_file"
                message = "a login in an address is visible to everyone who reads the inventory"
                yield Finding((*_WHERE, name, "mirrors", index), message, hint, warning=True)


def unused(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """No entry is called what containerd never asks for."""
    known = cluster.settings.containerd.registries
    mirrors = {host for registry in known.values() for host in registry.mirror_hosts}
    for name, registry in known.items():
        where = (*_WHERE, name)
        host = urlsplit(name if "//" in name else f"//{name}").netloc
        if host in _DOCKER:
            yield Finding(where, f"no image is from {name}, so nobody uses this", "write docker.io", warning=True)
        elif name != EVERY and _NAME.fullmatch(name) is None:
            hint = f"write {host}" if _NAME.fullmatch(host) else "a host, perhaps with a port, as images are called"
            yield Finding(where, f"no image is from {name}, so nobody uses this", hint, warning=True)
        elif _says_how(registry) and name not in mirrors:
            yield from _other_port(name, mirrors - known.keys())


def port(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """The cluster's own registry has a port to itself, wherever it answers."""
    settings = cluster.settings
    if not settings.registry.on:
        return
    number = settings.registry.port
    first, last = map(int, settings.network.node_ports.split("-"))
    taken = taken_ports(cluster)
    taken |= {one.port: f"the application {name}" for name, one in settings.applications.items() if one.port}
    taken |= {HTTP_PORT: "http", HTTPS_PORT: "https"} if settings.applications else {}
    owner = taken.get(number) or ("NodePorts" if first <= number <= last else None)
    if owner:
        yield Finding(("registry", "port"), f"{number} is the port of {owner} already", "such as 5000")


def copies(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """What the registry's images are copied to is there, and so is what copies them."""
    if not cluster.settings.registry.backed_up:
        return
    where = ("registry", "backup")
    if not (cluster.settings.backup.on and cluster.settings.backup.targets):
        yield Finding(where, "there is no target to copy images to", "recipients and targets in the section backup")
    elif not any(host.is_etcd for host in cluster.control_planes):
        yield Finding(where, "backups are made on etcd hosts, and these have no images", "copy them by other means")


def _says_how(registry: Registry) -> bool:
    return not registry.mirrors and bool(registry.username or registry.ca_file or registry.insecure)


def _other_port(name: str, mirrors: set[str]) -> Iterator[Finding]:
    """An entry that was probably meant for a mirror."""
    for mirror in sorted(mirrors):
        if mirror.partition(":")[0] == name.partition(":")[0]:
            message = f"the mirror {mirror} does not get what is said here"
            yield Finding((*_WHERE, name), message, f"for the mirror, write '{mirror}'", warning=True)
