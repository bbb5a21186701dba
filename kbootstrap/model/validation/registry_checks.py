"""Consistency checks for registries, their mirrors and their credentials."""

import re
from collections.abc import Iterator
from urllib.parse import urlsplit

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.sections.applications import HTTP_PORT, HTTPS_PORT
from kbootstrap.model.sections.registries import EVERY, Registry, split_login
from kbootstrap.model.validation.finding import Finding
from kbootstrap.model.validation.network_checks import taken_ports

_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:\d{1,5})?")
_DOCKER = ("index.docker.io", "registry.hub.docker.com", "hub.docker.com")
"""Other names of Docker Hub; containerd knows its images as `docker.io/…`."""
_WHERE = ("containerd", "registries")


def credentials(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that credentials are complete and are sent only to the intended servers."""
    for name, registry in cluster.settings.containerd.registries.items():
        where = (*_WHERE, name)
        if (registry.username is None) != (registry.password_file is None):
            yield Finding(where, "a registry needs both username and password_file, or neither")
        elif registry.username is not None and name == EVERY and not registry.mirrors:
            hint = "name the registry that they are for"
            yield Finding(where, "these credentials would be sent to every registry", hint)
        hosts = registry.mirror_hosts
        if registry.username is not None and len(hosts) > 1:
            hint = "to limit credentials to one mirror, put them under that mirror's own name"
            yield Finding(where, f"{', '.join(sorted(hosts))} all get these credentials", hint, warning=True)


def inline_logins(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Warn about passwords in mirror URLs. They still work, because the first release accepted them."""
    for name, registry in cluster.settings.containerd.registries.items():
        for index, (address, login) in enumerate(map(split_login, registry.mirrors)):
            if login is not None:
                hint = f"add an entry {urlsplit(address).netloc} with username and password_file"
                message = "credentials in a URL are visible to everyone who reads the inventory"
                yield Finding((*_WHERE, name, "mirrors", index), message, hint, warning=True)


def unused(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Warn about entries whose names containerd never looks up."""
    known = cluster.settings.containerd.registries
    mirrors = {host for registry in known.values() for host in registry.mirror_hosts}
    for name, registry in known.items():
        where = (*_WHERE, name)
        host = urlsplit(name if "//" in name else f"//{name}").netloc
        if host in _DOCKER:
            yield Finding(where, f"unused entry: no image comes from {name}", "write docker.io", warning=True)
        elif name != EVERY and _NAME.fullmatch(name) is None:
            hint = f"write {host}" if _NAME.fullmatch(host) else "a host with an optional port, as in image names"
            yield Finding(where, f"unused entry: no image comes from {name}", hint, warning=True)
        elif _has_only_access_settings(registry) and name not in mirrors:
            yield from _other_port(name, mirrors - known.keys())


def port(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that the built-in registry's port is free on every host that serves it."""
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
        yield Finding(("registry", "port"), f"{number} is already the port of {owner}", "such as 5000")


def copies(_inventory: Inventory, cluster: Cluster) -> Iterator[Finding]:
    """Check that registry backups have a target, and a host with the images that takes backups."""
    if not cluster.settings.registry.backed_up:
        return
    where = ("registry", "backup")
    if not (cluster.settings.backup.on and cluster.settings.backup.targets):
        yield Finding(where, "there is no target to copy images to", "set recipients and targets under `backup`")
    elif not any(host.is_etcd for host in cluster.control_planes):
        yield Finding(where, "backups run on etcd hosts, which have no images", "copy the images by other means")


def _has_only_access_settings(registry: Registry) -> bool:
    return not registry.mirrors and bool(registry.username or registry.ca_file or registry.insecure)


def _other_port(name: str, mirrors: set[str]) -> Iterator[Finding]:
    """Warn about an entry that was probably meant for a mirror on another port."""
    for mirror in sorted(mirrors):
        if mirror.partition(":")[0] == name.partition(":")[0]:
            message = f"these settings do not apply to the mirror {mirror}"
            yield Finding((*_WHERE, name), message, f"for the mirror, write '{mirror}'", warning=True)
