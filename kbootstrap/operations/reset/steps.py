"""The steps of `reset`, which remove everything that kbootstrap installed from a host. Pure functions.

Every step is a command with a guard that detects whether there is anything to do, so a reset can be planned, repeated
and resumed. Only kbootstrap's own files are touched: a unit or link with the same name that does not refer to our
directory is left alone. Deletion never crosses into another mounted file system.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.agent.endpoint.config import TABLE as SERVICE_TABLE
from kbootstrap.components import disks
from kbootstrap.components.binaries import LOCAL_BIN, OPT
from kbootstrap.components.control_plane import authorization, etcd, kube_apiserver
from kbootstrap.components.credentials import UNPACKED
from kbootstrap.components.endpoint import edge, fitness, nginx
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.endpoint.handover import TABLE as HANDOVER_TABLE
from kbootstrap.components.endpoint.keepalived import MASQUERADE_TABLE
from kbootstrap.components.etcd.backup import DIRECTORY as BACKUPS
from kbootstrap.components.footprint import ALL_UNITS
from kbootstrap.components.host import needrestart
from kbootstrap.components.host import system as host_files
from kbootstrap.components.host.distro import (
    NETWORK_MANAGER_FILE,
    NETWORKD_FILE,
    RELOAD_NETWORK_MANAGER,
    RESTORE_SELINUX,
)
from kbootstrap.components.host.hosts_file import host_entries
from kbootstrap.components.host.packages import PRESET
from kbootstrap.components.host.software import SERVICES_FILE
from kbootstrap.components.monitoring.metrics import EXPORTER_HOME, EXPORTER_USER
from kbootstrap.components.node import cilium, containerd, flannel, kube_proxy, kubelet
from kbootstrap.components.node.cni_plugins import CNI_BIN, LIST_COPIES
from kbootstrap.components.node.network_policies import delete_ipsets, list_ipsets
from kbootstrap.components.node.other_networks import (
    BACKUP_SUFFIX,
    BRIDGE,
    FORWARDING,
    delete_chains,
    delete_tables,
    list_tables,
)
from kbootstrap.components.node.registries import CERTS
from kbootstrap.components.node.reservations import RESET_CPU_WEIGHT
from kbootstrap.components.registry import replication
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.distros.catalogue import for_own_distro
from kbootstrap.facts.installed.membership import IDENTITY
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.facts.system.swap import SERVICES as SWAP_SERVICES
from kbootstrap.facts.system.sysctls import SYSCTL_FILE
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.operations.reset.adopted import RESTORE_FORMER_FILES
from kbootstrap.pki import paths
from kbootstrap.records.record import RECORD
from kbootstrap.steps.command import Command
from kbootstrap.steps.effects import Wipes
from kbootstrap.steps.file import Absent
from kbootstrap.steps.firewall import REMOVE_RULES
from kbootstrap.steps.host_files import ReleasedFiles
from kbootstrap.steps.package import INSTALLED
from kbootstrap.steps.step import REPLACED, Change, Step, fingerprint, quote

KEEP_DATA_PATH = PurePosixPath("/var/backups/kbootstrap")
"""Where --keep-data moves etcd's data, the registry's images, the keys and the host's backups."""

_KILL_ATTEMPTS = 100
_SHUTDOWN_INHIBITOR = PurePosixPath("/etc/systemd/logind.conf.d/99-kubelet.conf")
"""Written by kubelet for its graceful shutdown."""
_SCRIPT_KIB = 8
"""Our wrapper scripts are smaller than this, so larger files are not searched."""


@dataclass(frozen=True, slots=True)
class ResetOptions:
    """Reset options. `kept` is where to preserve data (None: delete it); `packages` also removes OS packages."""

    kept: PurePosixPath | None = None
    packages: bool = False
    rejoins: bool = False
    """Whether the run installs the host again, so that kubeadm's units must stay out of the way."""


def managed_host_guard(removal: ResetOptions) -> Succeeds:
    """Return a shell test for whether kbootstrap has changed the host, which starts with creating STATE_DIR."""
    installed = f" || [ -s {INSTALLED} ]" if removal.packages else ""
    return Succeeds(f"[ -e {STATE_DIR} ] || [ -e {OPT} ] || [ -e {nginx.CONFIG.parent} ]{installed}")


def services(cluster: Cluster, host: Host, removal: ResetOptions) -> list[Step]:
    """Stop all managed units. The API servers are killed, since there are no more clients to serve."""
    ours = " ".join(str(UNIT_DIRECTORY / unit) for unit in ALL_UNITS)
    apiserver = kube_apiserver.UNIT
    return [
        Command(
            "stop the services",
            f"""\
set --
for file in $(grep -lF kbootstrap {ours} 2>/dev/null); do set -- "$@" "${{file##*/}}"; done
[ $# -gt 0 ] || exit 0
systemctl disable --quiet "$@"
systemctl stop --no-block "$@"
case " $* " in *" {apiserver} "*) systemctl kill --signal=KILL {apiserver} 2>/dev/null || true ;; esac
systemctl stop "$@\"""",
            unless=f"! grep -qF kbootstrap {ours}",
        )
    ]


_OUR_PROCESSES = f"""\
root=$(sed -nE 's/^(0::|[0-9]+:name=systemd:)//p' /proc/1/cgroup | head -n 1); root=${{root%/init.scope}}
leftover() {{
  grep -lsF ":${{root%/}}/kubepods" /proc/[0-9]*/cgroup | cut -d/ -f3
  ls -l /proc/[0-9]*/exe 2>/dev/null | sed -n 's|.* /proc/\\([0-9]*\\)/exe -> {OPT}/.*|\\1|p'
}}
"""
"""Shell that lists the processes in pods (below this host's cgroup) and any that still run one of our binaries."""

_POD_SLICE = "kubepods.slice"

_MOUNT_ROOTS = f"$(realpath -m {kubelet.DIRECTORY} /var/lib/containerd /run/containerd | paste -sd'|')"
_MOUNTED = f"awk '{{ print $2 }}' /proc/self/mounts | sort -r | grep -E \"^({_MOUNT_ROOTS})/|^/run/netns/cni-\""
"""Lists the mounts below our directories. Those may be symbolic links, or separate disks that stay mounted."""


def workloads(cluster: Cluster, host: Host, removal: ResetOptions) -> list[Step]:
    """Kill the containers and unmount their volumes."""
    return [
        Command(
            "stop the containers",
            f"""\
{_OUR_PROCESSES}
tries=0
while processes=$(leftover) && [ -n "$processes" ]; do
  [ "$tries" -lt {_KILL_ATTEMPTS} ] || {{ echo "these processes do not exit: $processes" >&2; exit 1; }}
  kill -KILL $processes 2>/dev/null || true
  tries=$((tries + 1)); sleep 0.1
done
systemctl stop {_POD_SLICE} 2>/dev/null || true""",
            unless=f'{_OUR_PROCESSES}[ -z "$(leftover)" ] && ! systemctl is-active --quiet {_POD_SLICE}',
        ),
        Command(
            "unmount the pods' volumes",
            f"""\
{{ {_MOUNTED} || true; }} | while read -r path; do
  path=$(printf '%b' "$path"); umount "$path" 2>/dev/null || umount --lazy "$path"
done
rm -f /run/netns/cni-*
! {_MOUNTED} >&2""",
            unless=f"! {_MOUNTED}",
        ),
    ]


def network(cluster: Cluster, host: Host, removal: ResetOptions) -> list[Step]:
    """Remove the interfaces, firewall rules, routes and addresses that our services created."""
    links = " ".join((*flannel.LINKS, BRIDGE, kube_proxy.IPVS_LINK, *cilium.LINKS))
    return [
        _run_if_found(
            "remove the network interfaces",
            f"[ ! -e /sys/class/net/{kube_proxy.IPVS_LINK} ] || ipvsadm --clear\n"
            f"for link in {links}; do [ ! -e /sys/class/net/$link ] || ip link delete $link; done",
            f"ls -d {' '.join(f'/sys/class/net/{link}' for link in links.split())}",
        ),
        cilium.REMOVE,
        _run_if_found("remove the nftables rules", delete_tables(*_NFT_NAMES), list_tables(*_NFT_NAMES)),
        _run_if_found(
            "remove the iptables rules",
            delete_chains(_CHAINS),
            f"{{ iptables-save; ip6tables-save; }} | grep -E '{_CHAINS}'",
        ),
        _run_if_found("remove the IP sets", delete_ipsets(_SETS), list_ipsets(_SETS)),
        *(
            _run_if_found(
                "remove the routes to pods",
                f"ip -{cidr.version} route flush root {cidr}",
                f"ip -{cidr.version} route show root {cidr} | grep .",
            )
            for cidr in cluster.settings.network.pod_cidrs
        ),
        *_remove_ipvs_service(cluster, host),
        *_release_vips(cluster),
        *REMOVE_RULES,
    ]


_NFT_NAMES = (
    "kube-proxy",
    "flannel-ipv4",
    "flannel-ipv6",
    "cni_hostport",
    MASQUERADE_TABLE,
    HANDOVER_TABLE,
    SERVICE_TABLE,
)
_CHAINS = f"KUBE-|FLANNEL-|CNI-|{cilium.CHAINS}"
"""The name prefixes of all chains of kube-proxy, kubelet, flannel, Cilium and the CNI plugins."""
_SETS = "(inet6:)?KUBE-|cilium_"
"""The name prefixes of the IP sets of kube-proxy, kube-router and Cilium."""


def _remove_ipvs_service(cluster: Cluster, host: Host) -> list[Step]:
    """Remove the IPVS service that a killed keepalived leaves behind. Other IPVS services are kept."""
    endpoint = cluster.settings.endpoint
    if not host.is_load_balancer or endpoint.vip is None:
        return []
    service = f"{endpoint.vip}:{endpoint.port}"
    table = "[ ! -e /proc/net/ip_vs ] || ipvsadm --save --numeric"  # ipvsadm would load the module
    return [
        _run_if_found(
            f"remove the IPVS service {service}",
            f"ipvsadm --delete-service --tcp-service {service}",
            f"{{ {table}; }} | grep -F -- '-A -t {service} '",
        )
    ]


def _release_vips(cluster: Cluster) -> list[Step]:
    steps: list[Step] = []
    for vip in cluster.with_vips6(cluster.vips):
        shown = f"ip -{vip.version} -o address show to {vip}/{vip.max_prefixlen}"
        drop = f'{shown} | while read -r _ device _ address _; do ip address delete "$address" dev "$device"; done'
        steps.append(_run_if_found(f"release the VIP {vip}", drop, f"{shown} | grep ."))
    return steps


def state(cluster: Cluster, host: Host, removal: ResetOptions) -> list[Step]:
    """Return the steps that delete data and logs, after moving aside etcd's data, keys and backups if they are kept."""
    steps = [] if removal.kept is None else [_move_aside(removal.kept)]
    directories = (
        etcd.DATA,
        replication.DATA,
        kubelet.DIRECTORY,
        kube_proxy.DIRECTORY,
        disks.CONTAINERD.path,
        PurePosixPath("/var/lib/cni"),
        PurePosixPath("/run/containerd"),
        endpoint.DIRECTORY,
        endpoint.NODE_DIRECTORY,
        fitness.DIRECTORY,
        UNPACKED,
        edge.LOGS,
        flannel.SUBNET_FILE.parent,
        PurePosixPath("/var/log/pods"),
        PurePosixPath("/var/log/containers"),
        PurePosixPath("/var/log/kubernetes"),
    )
    steps.append(delete_directories("delete the data", directories))
    return [*steps, *map(disks.uninstall, disks.DIRECTORIES), *_delete_volumes(cluster, removal)]


def volumes_dir(cluster: Cluster) -> PurePosixPath | None:
    """The directory of application volumes on the nodes, if the cluster provisions any."""
    path = getattr(settings_of(cluster.settings.addons, "local-path"), "path", None)
    return None if path is None else PurePosixPath(path)


def _delete_volumes(cluster: Cluster, removal: ResetOptions) -> list[Step]:
    """Delete the volumes on local disks only. Other hosts may still use those on a network file system."""
    path = volumes_dir(cluster)
    if path is None or removal.kept is not None:
        return []
    directory = quote(path)
    is_left = f'[ -n "$(ls -A {directory})" ] || mountpoint -q {directory}'
    return [
        Command(
            "delete the applications' volumes",
            f"rm -rf --one-file-system {directory}/pvc-*\nrmdir {directory} 2>/dev/null || {is_left}",
            unless=f"[ ! -d {directory} ] || ! df --local {directory} >/dev/null 2>&1 ||"
            f" {{ ! ls -d {directory}/pvc-* >/dev/null 2>&1 && {{ {is_left}; }}; }}",
        )
    ]


def _move_aside(kept: PurePosixPath) -> Step:
    sources = f"{etcd.DATA / 'member'} {host_files.REGISTRY_STORAGE} {paths.PKI} {paths.ENCRYPTION_CONFIG} {BACKUPS}"
    sources += f" {paths.KUBERNETES / REPLACED}"
    return _run_if_found(
        f"move etcd's data, the keys and the backups to {kept}",
        f"umask 077; mkdir -p {kept}\nfor path in {sources}; do [ ! -e $path ] || mv $path {kept}/; done\nsync {kept}",
        f"ls -d {sources}",
    )


def programs(cluster: Cluster, host: Host, removal: ResetOptions) -> list[Step]:
    """Remove the units, configuration, keys, binaries and links to them."""
    units = " ".join(str(UNIT_DIRECTORY / unit) for unit in ALL_UNITS)
    commands = (
        f'set -- {LOCAL_BIN}; [ ! -d {CNI_BIN} ] || set -- "$@" {CNI_BIN}\n'
        f"find \"$@\" -maxdepth 1 \\( -type l -lname '{OPT}/*'"
        f" -o -type f -size -{_SCRIPT_KIB}k -exec grep -qF {OPT}/ {{}} \\; \\)"
    )
    files = (
        containerd.CONFIG,
        containerd.CRICTL_CONFIG,
        containerd.CNI_CONFIG / flannel.CONFLIST,
        flannel.NETWORK_CONFIG,
        FORWARDING,
        etcd.INITIAL_CLUSTER,
        _SHUTDOWN_INHIBITOR,
    )
    directories = (*(file.parent for file in files if file != containerd.CRICTL_CONFIG), containerd.CNI_CONFIG.parent)
    aside = f"{containerd.CNI_CONFIG}/*{BACKUP_SUFFIX} {containerd.CONFIG}{BACKUP_SUFFIX}"
    return [
        _run_if_found(
            "remove the units",
            f"rm -f $(grep -lF kbootstrap {units})\nsystemctl daemon-reload\n"
            f"systemctl reset-failed {' '.join(ALL_UNITS)} 2>/dev/null || true",
            f"grep -lF kbootstrap {units}",
        ),
        _run_if_found(
            "remove the commands",
            f"{commands} -exec rm -f {{}} +\nrm -f $({LIST_COPIES}) {CNI_BIN}/.*.kbootstrap\n"
            f"rmdir {CNI_BIN} {CNI_BIN.parent} 2>/dev/null || true",
            f"{commands} -print; {LIST_COPIES}",
        ),
        delete_directories(
            "delete keys and binaries",
            (paths.KUBERNETES, CERTS, nginx.CONFIG.parent, PurePosixPath("/opt/containerd"), OPT),
        ),
        _run_if_found(
            "remove the configuration",
            f"rm -f {_joined(files)}\n"
            f'for file in {aside}; do [ ! -e "$file" ] || mv "$file" "${{file%{BACKUP_SUFFIX}}}"; done\n'
            f"rmdir {_joined(directories)} 2>/dev/null || true",
            f"ls -d {_joined(files)} {aside}",
        ),
    ]


def system(cluster: Cluster, host: Host, removal: ResetOptions) -> list[Step]:
    """Return the steps that revert /etc/hosts, `host.files`, kernel and journal settings, users, swap and packages."""
    kernel = (host_files.MODULES_FILE, host_files.SYSCTL_LINK, SYSCTL_FILE, flannel.OFFLOAD_RULE)
    files = (*kernel, host_files.JOURNAL_FILE, NETWORKD_FILE, edge.ROTATION)
    users = (
        (etcd.USER, etcd.DATA),
        (replication.USER, replication.DATA),
        (EXPORTER_USER, EXPORTER_HOME),
        (fitness.USER, fitness.DIRECTORY),
        (authorization.USER, authorization.RUNTIME),
    )
    steps: list[Step] = [
        *host_entries(""),
        ReleasedFiles(),
        Absent(SERVICES_FILE),
        _run_if_found(
            "remove kernel and journal settings",
            f"rm -f {_joined(files)}\nsystemctl restart systemd-journald",
            f"ls -d {_joined(files)}",
        ),
        _run_if_found(
            "remove NetworkManager's settings",
            f"rm {NETWORK_MANAGER_FILE}\n{RELOAD_NETWORK_MANAGER}",
            f"ls {NETWORK_MANAGER_FILE}",
        ),
        _run_if_found(
            "remove the exemptions from needrestart",
            f"rm {needrestart.CONFIG}\nrmdir {_joined(needrestart.CONFIG.parents[:2])} 2>/dev/null || true",
            f"ls {needrestart.CONFIG}",
        ),
        RESET_CPU_WEIGHT,
        RESTORE_SELINUX,
        *(_remove_user(name, home) for name, home in users),
    ]
    if cluster.settings_for(host).host.swap == "disable":
        steps.append(
            Command(
                "allow swap again",
                f"systemctl unmask --quiet {' '.join(('swap.target', *SWAP_SERVICES))}",
                unless='[ "$(systemctl is-enabled swap.target)" != masked ]',
            )
        )
    if removal.packages:
        remove = for_own_distro(lambda distro: distro.remove_script(INSTALLED))
        steps.append(
            _run_if_found(
                "remove the packages that kbootstrap installed",
                f"{remove}\nrm -f {INSTALLED} {PRESET}\nrmdir {PRESET.parent} 2>/dev/null || true",
                f"ls {INSTALLED}",
            )
        )
    return steps if removal.rejoins else [*steps, RESTORE_FORMER_FILES]


def _remove_user(name: str, home: PurePosixPath) -> Step:
    """Remove a system user that kbootstrap created. A user with the same name but another home directory is kept."""
    ours = f"getent passwd {name} | grep -qF ':{home}:/usr/sbin/nologin'"
    return Command(f"remove the user {name}", f"userdel {name}", unless=f"! {ours}")


def marks(cluster: Cluster, host: Host, removal: ResetOptions) -> list[Step]:
    """Remove kbootstrap's cache; RELEASE_HOST follows. The journal is kept: it records the reset and who ran it."""
    return [delete_directories("remove the cache", (PurePosixPath("/var/cache/kbootstrap"),))]


PHASES: Mapping[str, Callable[[Cluster, Host, ResetOptions], list[Step]]] = {
    "services": services,
    "workloads": workloads,
    "network": network,
    "state": state,
    "programs": programs,
    "system": system,
    "marks": marks,
}
"""Step builders by phase in playbooks/reset.yml."""


def _run_if_found(title: str, script: str, found: str) -> Command:
    """Return a step that runs `script` only if the shell command `found` prints something."""
    return Command(title, script, unless=f'[ -z "$( {found} )" ]')


def _joined(values: Iterable[object]) -> str:
    return " ".join(quote(value) for value in values)


def delete_directories(title: str, directories: tuple[PurePosixPath, ...]) -> Command:
    """A command that deletes directories, or only the content of one that is a mount point or symbolic link."""
    names = _joined(directories)
    return Command(
        title,
        f"for dir in {names}; do\n"
        '  [ -d "$dir" ] || continue\n'
        '  find -H "$dir" -xdev -mindepth 1 -delete\n'
        '  rmdir "$dir" 2>/dev/null || [ -L "$dir" ] || mountpoint -q "$dir"\n'
        "done",
        unless=f"for dir in {names}; do\n"
        '  [ -d "$dir" ] || continue\n'
        '  { [ -L "$dir" ] || mountpoint -q "$dir"; } && [ -z "$(ls -A "$dir")" ] || exit 1\n'
        "done",
    )


_DELETE_STATE = delete_directories("remove the marker files", (STATE_DIR,))
IS_RELEASED = Succeeds(_DELETE_STATE.unless)
RELEASE_HOST = Change(
    _DELETE_STATE.title,
    f"[ ! -d {STATE_DIR} ] || find -H {STATE_DIR} -xdev -mindepth 1 ! -path {IDENTITY}"
    f" ! -path {RECORD.path} -delete\nrm -f {RECORD.path}\n{_DELETE_STATE.script}",
    fingerprint(_DELETE_STATE.script),
    diff=_DELETE_STATE.script,
    effects=frozenset({Wipes()}),
)
"""The last change of a reset. The host's identity goes last: it protects all else from another cluster's commands."""
