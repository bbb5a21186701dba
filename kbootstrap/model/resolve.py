"""Resolution of an inventory into a Cluster: groups merged into hosts, defaults applied, paths made absolute.

Settings are always merged in this order: the top level, the group `all`, the other groups in file order, the host
itself. For single values the last one wins; labels, variables and the sections `kubelet`, `containerd` and `host` are
merged key by key; roles and taints accumulate (a taint with the same key and effect is replaced).
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from kbootstrap.model.cluster import Cluster, Host, PasswordKind, PasswordSource, Role, Ssh, Sudo
from kbootstrap.model.host_patterns import members
from kbootstrap.model.inventory import HostDefaults, HostEntry, Inventory, SshEntry
from kbootstrap.model.overrides import OVERRIDABLE, Override
from kbootstrap.model.sections.addons import CILIUM, settings_of, with_addon, with_implied_kube_router
from kbootstrap.model.sections.backup import Backup
from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.sections.settings import Settings, Tuning
from kbootstrap.model.values.passwords import PasswordEntry
from kbootstrap.model.values.section import Section

ALL = "all"
"""The group that every host is in."""


class JumpLoop(Exception):
    """A host's chain of SSH jump hosts forms a cycle."""


@dataclass(frozen=True, slots=True)
class PathResolver:
    """Converts the paths in an inventory to absolute paths."""

    directory: Path
    """The directory of the inventory."""
    home: Path
    """The directory that `~` expands to."""

    def absolute(self, path: Path) -> Path:
        """Expand `~` in a path, or resolve it relative to the inventory."""
        return self.home.joinpath(*path.parts[1:]) if path.parts[:1] == ("~",) else self.directory / path


def resolve(inventory: Inventory, paths: PathResolver) -> Cluster:
    """Resolve a well-formed inventory into a cluster. The `consistency` module validates the result.

    Jump hosts are not resolved yet: see `route_jumps`.
    """
    groups = _memberships(inventory)
    hosts = [_host(name, entry, groups[name], inventory.ssh, paths) for name, entry in inventory.hosts.items()]
    if not any(host.is_etcd for host in hosts):
        hosts = [replace(host, roles=host.roles | {Role.ETCD}) if host.is_control_plane else host for host in hosts]
    sections = {name: _with_absolute_paths(getattr(inventory, name), paths) for name in Tuning.model_fields}
    if inventory.network.cni == CILIUM:
        sections["addons"] = with_addon(sections["addons"], CILIUM)
    if inventory.network.ignores_policies and not inventory.cluster.managed_by:
        sections["addons"] = with_implied_kube_router(sections["addons"])
    has_volumes = settings_of(inventory.addons, "local-path") is not None
    sections["backup"] = sections["backup"].with_defaults(has_volumes=has_volumes)
    settings = Settings.model_construct(
        endpoint=inventory.cluster.endpoint, managed_by=inventory.cluster.managed_by, **sections
    )
    by_group = {name: frozenset(host for host, own in groups.items() if name in own) for name in inventory.groups}
    return Cluster(inventory.cluster.name, inventory.cluster.kubernetes, tuple(hosts), settings, groups=by_group)


def route_jumps(cluster: Cluster) -> Cluster:
    """Return the cluster with each SSH jump host that is named in the inventory expanded to its full route.

    Raises JumpLoop if jump hosts form a cycle.
    """
    by_name = {host.name: host for host in cluster.hosts}
    jump_hosts = {_ssh_destination(host): host for host in cluster.hosts}
    hosts = (
        replace(host, ssh=replace(host.ssh, jump=jumps(host, by_name), gates=jump_hosts)) for host in cluster.hosts
    )
    return replace(cluster, hosts=tuple(hosts))


def jumps(host: Host, by_name: Mapping[str, Host], visited: frozenset[str] = frozenset()) -> tuple[str, ...]:
    """Return a host's jump hosts as `[user@]host[:port]`, outermost first. Raises JumpLoop.

    If the host appears in its own `ssh.jump`, as when a group shares that setting, only the hops before it are used.
    """
    route: list[str] = []
    for hop in host.ssh.jump:
        if hop == host.name:
            break
        jump_host = by_name.get(hop)
        if jump_host is None:
            route.append(hop)
            continue
        if hop in visited:
            raise JumpLoop(hop)
        route += jumps(jump_host, by_name, visited | {host.name})
        route.append(_ssh_destination(jump_host))
    return tuple(dict.fromkeys(route))


def _ssh_destination(host: Host) -> str:
    return f"{host.ssh.user}@{host.ssh_address or host.address}:{host.ssh.port}"


def _memberships(inventory: Inventory) -> dict[str, dict[str, HostDefaults]]:
    """Return each host's groups by name, the most general first."""
    groups: dict[str, dict[str, HostDefaults]] = {
        name: {ALL: inventory.groups[ALL]} if ALL in inventory.groups else {} for name in inventory.hosts
    }
    for group_name, group in inventory.groups.items():
        if group_name != ALL:
            for name in members(group.hosts, inventory.hosts):
                groups[name][group_name] = group
    return groups


def _host(
    name: str, entry: HostEntry, groups: Mapping[str, HostDefaults], defaults: SshEntry, paths: PathResolver
) -> Host:
    layers = [*groups.values(), entry]
    origins = [*(("groups", group) for group in groups), ("hosts", name)]
    overrides = (Override(origin, _sections(layer, paths)) for origin, layer in zip(origins, layers, strict=True))
    return Host(
        name=name,
        address=entry.address,
        address6=entry.address6,
        roles=frozenset(role for layer in layers for role in layer.roles),
        ssh=_ssh([defaults, *(layer.ssh for layer in layers)], paths),
        ssh_address=entry.ssh_address,
        labels={key: value for layer in layers for key, value in layer.labels.items()},
        taints=tuple({(taint.key, taint.effect): taint for layer in layers for taint in layer.taints}.values()),
        variables={key: value for layer in layers for key, value in layer.vars.items()},
        overrides=tuple(override for override in overrides if override.sections),
    )


def _sections(layer: HostDefaults, paths: PathResolver) -> dict[str, Section]:
    given = (name for name in OVERRIDABLE if name in layer.model_fields_set)
    return {name: _with_absolute_paths(getattr(layer, name), paths) for name in given}


def _ssh(layers: Iterable[SshEntry], paths: PathResolver) -> Ssh:
    merged: dict[str, Any] = {}
    for layer in layers:
        merged |= {key: value for key, value in layer if value is not None}
        if layer.sudo_password is not None and layer.sudo is None:
            merged["sudo"] = Sudo.PASSWORD
    merged = _with_absolute_paths(merged, paths)
    default = Sudo.NONE if merged.get("user", Ssh().user) == "root" else Sudo.NOPASSWD
    sudo = merged.setdefault("sudo", default)
    source = merged.pop("sudo_password", PasswordEntry())
    return Ssh(**merged, sudo_password=_password(source) if sudo is Sudo.PASSWORD else None)


def _password(source: PasswordEntry) -> PasswordSource:
    if source.file is not None:
        return PasswordSource(PasswordKind.FILE, str(source.file))
    return PasswordSource() if source.env is None else PasswordSource(PasswordKind.ENVIRONMENT, source.env)


def _with_absolute_paths(value: Any, paths: PathResolver) -> Any:  # noqa: ANN401 - any part of an inventory
    """Return a part of an inventory in which every path on the control machine is absolute, at any depth."""
    if isinstance(value, Path):
        return paths.absolute(value)
    if isinstance(value, tuple):
        return tuple(_with_absolute_paths(item, paths) for item in value)
    if isinstance(value, dict):
        return {key: _with_absolute_paths(item, paths) for key, item in value.items()}
    if not isinstance(value, Section):
        return value
    changed = {key: new for key, old in value if (new := _with_absolute_paths(old, paths)) != old}
    if isinstance(value, Backup):
        changed.pop("metrics", None)  # a directory on the hosts
    elif isinstance(value, Chart) and not value.is_remote:
        changed["chart"] = str(paths.absolute(value.path))
    return value.model_copy(update=changed)
