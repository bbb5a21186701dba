"""Resolution of an inventory into a Cluster: groups merged into hosts, defaults applied, paths made absolute.

Settings are always merged in this order: the top level, the group `all`, the other groups in file order, the host
itself. For single values the last one wins; labels and variables are merged key by key; roles and taints accumulate
(a taint with the same key and effect is replaced).
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kbootstrap.model.cluster import (
    Cluster,
    Host,
    PasswordKind,
    PasswordSource,
    Role,
    Ssh,
    Sudo,
    Taint,
)
from kbootstrap.model.host_patterns import members
from kbootstrap.model.inventory import HostDefaults, HostEntry, Inventory, SshEntry
from kbootstrap.model.sections.addons import located
from kbootstrap.model.sections.applications import Application
from kbootstrap.model.sections.backup import Target
from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.sections.manifest_sources import ManifestSource
from kbootstrap.model.sections.proxy import Proxy
from kbootstrap.model.sections.settings import Settings, Tuning
from kbootstrap.model.values.passwords import PasswordEntry, SecretSource

ALL = "all"
"""The group that every host is in."""

_SSH = Ssh()


class JumpLoop(Exception):
    """A host that is reached through itself."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What an inventory's paths are relative to."""

    directory: Path
    """The directory of the inventory."""
    home: Path
    """The directory that `~` expands to."""

    def path(self, written: Path) -> Path:
        """Expand `~` in `written`, or resolve it relative to the inventory."""
        parts = written.parts
        if parts and parts[0] == "~":
            return self.home.joinpath(*parts[1:])
        return self.directory / written


def resolve(inventory: Inventory, around: Surroundings) -> Cluster:
    """Resolve a well-formed inventory into a cluster. The `consistency` module validates the result.

    Jump hosts are not resolved yet: see `route_jumps`.
    """
    groups = _memberships(inventory)
    hosts = [_host(name, entry, groups[name], inventory.ssh, around) for name, entry in inventory.hosts.items()]
    if not any(host.is_etcd for host in hosts):
        hosts = [replace(host, roles=host.roles | {Role.ETCD}) if host.is_control_plane else host for host in hosts]
    return Cluster(
        name=inventory.cluster.name,
        kubernetes=inventory.cluster.kubernetes,
        hosts=tuple(hosts),
        settings=_settings(inventory, around),
    )


def route_jumps(cluster: Cluster) -> Cluster:
    """Return the cluster with jumps through inventory hosts expanded. Raises JumpLoop."""
    by_name = {host.name: host for host in cluster.hosts}
    gates = {_ssh_destination(host): host for host in cluster.hosts}
    hosts = (replace(host, ssh=replace(host.ssh, jump=jumps(host, by_name), gates=gates)) for host in cluster.hosts)
    return replace(cluster, hosts=tuple(hosts))


def jumps(host: Host, by_name: Mapping[str, Host], behind: frozenset[str] = frozenset()) -> tuple[str, ...]:
    """Return a host's jump hosts as `[user@]host[:port]`, outermost first. Raises JumpLoop.

    A host that appears in its own list is the jump host for the others: it is reached through the hops before it.
    """
    route: list[str] = []
    for hop in host.ssh.jump:
        if hop == host.name:
            break
        through = by_name.get(hop)
        if through is None:
            route.append(hop)
            continue
        if hop in behind:
            raise JumpLoop(hop)
        route += jumps(through, by_name, behind | {host.name})
        route.append(_ssh_destination(through))
    return tuple(dict.fromkeys(route))


def _ssh_destination(host: Host) -> str:
    return f"{host.ssh.user}@{host.ssh_address or host.address}:{host.ssh.port}"


def _memberships(inventory: Inventory) -> dict[str, list[HostDefaults]]:
    """Return each host's groups, the most general first."""
    groups: dict[str, list[HostDefaults]] = {
        name: [inventory.groups[ALL]] if ALL in inventory.groups else [] for name in inventory.hosts
    }
    for group_name, group in inventory.groups.items():
        if group_name != ALL:
            for name in members(group.hosts, inventory.hosts):
                groups[name].append(group)
    return groups


def _host(
    name: str, entry: HostEntry, groups: Iterable[HostDefaults], everywhere: SshEntry, around: Surroundings
) -> Host:
    layers = [*groups, entry]
    return Host(
        name=name,
        address=entry.address,
        roles=frozenset(role for layer in layers for role in layer.roles),
        ssh=_ssh([everywhere, *(layer.ssh for layer in layers)], around),
        ssh_address=entry.ssh_address,
        labels={key: value for layer in layers for key, value in layer.labels.items()},
        taints=_taints(taint for layer in layers for taint in layer.taints),
        variables={key: value for layer in layers for key, value in layer.vars.items()},
    )


def _taints(taints: Iterable[Taint]) -> tuple[Taint, ...]:
    return tuple({(taint.key, taint.effect): taint for taint in taints}.values())


def _ssh(layers: Iterable[SshEntry], around: Surroundings) -> Ssh:
    merged: dict[str, Any] = {}
    for layer in layers:
        merged |= {key: value for key, value in layer if value is not None}
        if layer.sudo_password is not None and layer.sudo is None:
            merged["sudo"] = Sudo.PASSWORD
    for key in ("identity_file", "config_file", "known_hosts"):
        if key in merged:
            merged[key] = around.path(merged[key])
    default = Sudo.NONE if merged.get("user", _SSH.user) == "root" else Sudo.NOPASSWD
    sudo = merged.setdefault("sudo", default)
    source = merged.pop("sudo_password", PasswordEntry())
    return Ssh(**merged, sudo_password=_password(source, around) if sudo is Sudo.PASSWORD else None)


def _password(source: PasswordEntry, around: Surroundings) -> PasswordSource:
    if source.asked_for:
        return PasswordSource()
    if source.file is not None:
        return PasswordSource(PasswordKind.FILE, str(around.path(source.file)))
    return PasswordSource(PasswordKind.ENVIRONMENT, source.env or "")


def _settings(inventory: Inventory, around: Surroundings) -> Settings:
    sections = {name: getattr(inventory, name) for name in Tuning.model_fields}
    registries = {
        name: registry.model_copy(
            update={
                key: around.path(path)
                for key in ("ca_file", "password_file")
                if (path := getattr(registry, key)) is not None
            }
        )
        for name, registry in inventory.containerd.registries.items()
    }
    sections["containerd"] = inventory.containerd.model_copy(update={"registries": registries})
    sections["backup"] = inventory.backup.model_copy(
        update={"targets": {name: _target(target, around) for name, target in inventory.backup.targets.items()}}
    )
    sections["proxy"] = _proxy(inventory.proxy, around)
    users = {name: _secret(source, around) for name, source in inventory.registry.users.items()}
    sections["registry"] = inventory.registry.model_copy(update={"users": users})
    sections["applications"] = {name: _application(one, around) for name, one in inventory.applications.items()}
    sections["addons"] = located(inventory.addons, around.path)
    sections["manifests"] = {name: _manifest(source, around) for name, source in inventory.manifests.items()}
    sections["charts"] = {name: _chart(chart, around) for name, chart in inventory.charts.items()}
    return Settings.model_construct(endpoint=inventory.cluster.endpoint, **sections)


def _target(target: Target, around: Surroundings) -> Target:
    secrets = {name: _secret(source, around) for name, source in target.secrets.items()}
    known_hosts = around.path(target.known_hosts) if target.known_hosts else None
    return target.model_copy(update={"secrets": secrets, "known_hosts": known_hosts})


def _secret(source: SecretSource, around: Surroundings) -> SecretSource:
    return source.model_copy(update={"file": around.path(source.file)})


def _proxy(proxy: Proxy, around: Surroundings) -> Proxy:
    if proxy.password is None or proxy.password.file is None:
        return proxy
    file = around.path(proxy.password.file)
    return proxy.model_copy(update={"password": proxy.password.model_copy(update={"file": file})})


def _application(application: Application, around: Surroundings) -> Application:
    paths = {"certificate": application.certificate, "key": application.key}
    return application.model_copy(update={name: around.path(path) for name, path in paths.items() if path is not None})


def _manifest(source: ManifestSource, around: Surroundings) -> ManifestSource:
    return source if source.path is None else source.model_copy(update={"path": around.path(source.path)})


def _chart(chart: Chart, around: Surroundings) -> Chart:
    files = tuple(map(around.path, chart.values_files))
    place = chart.chart if chart.is_remote else str(around.path(chart.path))
    return chart.model_copy(update={"chart": place, "values_files": files})
