"""The steps of `reset`, which remove everything that kbootstrap installed from a host. Pure functions.

Every step detects whether there is anything to do, so a reset can be planned, repeated and resumed. Only kbootstrap's
own files are touched: a unit or command with the same name that another installation has written is left alone.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import PurePosixPath

from kbootstrap.agent.endpoint.config import TABLE as SERVICE_TABLE
from kbootstrap.agent.policies.gate import TABLE as GATE_TABLE
from kbootstrap.components import disks
from kbootstrap.components.binaries import LOCAL_COMMANDS, OPT
from kbootstrap.components.control_plane import authorization, etcd, kube_apiserver
from kbootstrap.components.endpoint import edge, fitness
from kbootstrap.components.endpoint.handover import TABLE as HANDOVER_TABLE
from kbootstrap.components.endpoint.keepalived import MASQUERADE_TABLE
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
from kbootstrap.components.node import cilium, cni_plugins, containerd, flannel, isolation, kube_proxy, kubelet
from kbootstrap.components.node.network_policies import delete_ipsets, list_ipsets
from kbootstrap.components.node.node_ports import TABLE as EDGE_TABLE
from kbootstrap.components.node.other_networks import BRIDGE, FORWARDING, delete_chains, delete_tables, list_tables
from kbootstrap.components.node.registries import CERTS, PruneRegistries
from kbootstrap.components.node.reservations import RESET_CPU_WEIGHT
from kbootstrap.components.registry import replication
from kbootstrap.components.service import unit_path
from kbootstrap.distros.catalogue import for_own_distro
from kbootstrap.facts.system.paths import MARK, STATE_DIR
from kbootstrap.facts.system.swap import SERVICES as SWAP_SERVICES
from kbootstrap.facts.system.sysctls import SYSCTL_FILE
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.host_files import STATIC_POD_DIRECTORY
from kbootstrap.operations.reset.adopted import RESTORE_FORMER_FILES
from kbootstrap.operations.reset.contents import BINARIES, CACHE, CONTENTS, PROGRAMS, STATE, Content, Owner
from kbootstrap.operations.reset.data import disposals
from kbootstrap.operations.reset.target import Purpose, Target, own_units
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import Deleted, Pattern
from kbootstrap.steps.effects import Keeps
from kbootstrap.steps.file import Absent
from kbootstrap.steps.firewall import REMOVE_RULES
from kbootstrap.steps.host_files import ReleasedFiles
from kbootstrap.steps.originals import restore_originals, saved_originals
from kbootstrap.steps.package import INSTALLED
from kbootstrap.steps.step import Step

_KILL_ATTEMPTS = 100
_SHUTDOWN_INHIBITOR = PurePosixPath("/etc/systemd/logind.conf.d/99-kubelet.conf")
"""Written by kubelet for its graceful shutdown."""
_SCRIPT_KIB = 8
"""Our wrapper scripts are smaller than this, so larger files are not searched."""
_OWN_UNITS = own_units(*ALL_UNITS)


def services(_target: Target) -> list[Step]:
    """Stop all managed units. The API servers are killed, since there are no more clients to serve."""
    apiserver = kube_apiserver.UNIT
    return [
        _run_if_found(
            "stop the services",
            sh(t"""\
set --
for file in $({_OWN_UNITS}); do set -- "$@" "${{file##*/}}"; done
[ $# -gt 0 ] || exit 0
systemctl disable --quiet "$@"
systemctl stop --no-block "$@"
case " $* " in *" {apiserver} "*) systemctl kill --signal=KILL {apiserver} 2>/dev/null || true ;; esac
systemctl stop "$@\""""),
            _OWN_UNITS,
        )
    ]


_OUR_PROCESSES = sh(t"""\
root=$(sed -nE 's/^(0::|[0-9]+:name=systemd:)//p' /proc/1/cgroup | head -n 1); root=${{root%/init.scope}}
leftover() {{
  grep -lsF ":${{root%/}}/kubepods" /proc/[0-9]*/cgroup | cut -d/ -f3
  ls -l /proc/[0-9]*/exe 2>/dev/null | sed -n 's|.* /proc/\\([0-9]*\\)/exe -> {OPT}/.*|\\1|p'
}}
""")
"""Shell that lists the processes in pods (below this host's cgroup) and any that still run one of our binaries."""

_POD_SLICE = "kubepods.slice"

_POD_MOUNTS = sh(
    t"$(realpath -m {kubelet.DIRECTORY})/(pods|plugins)/|/run/netns/cni-"
    t"|/run/containerd/([^/]*/k8s[.]io|io[.]containerd[.]grpc[.]v1[.]cri)/"
)
_CONTAINER_MOUNTS = sh(t"$(realpath -m {disks.CONTAINERD.path})/(io[.]containerd[.]|tmpmounts/)|/run/containerd/")
"""Patterns for the mounts of pods, and of all containers. The directories may be links, or disks that stay mounted."""


def workloads(target: Target) -> list[Step]:
    """Kill the containers and unmount their volumes. While the host can start pods, both steps are always due."""
    if not target.is_owner(Owner.NODE):
        return []
    pattern = sh(t"{_POD_MOUNTS}|{_CONTAINER_MOUNTS}") if target.is_owner(Owner.RUNTIME) else _POD_MOUNTS
    mounted = sh(t"awk '{{ print $2 }}' /proc/self/mounts | sort -r | grep -E \"^({pattern})\"")
    is_stopped = sh(t'{_OUR_PROCESSES}[ -z "$(leftover)" ] && ! systemctl is-active --quiet {_POD_SLICE}')
    return [
        Command(
            "stop the containers",
            sh(t"""\
{_OUR_PROCESSES}
tries=0
while processes=$(leftover) && [ -n "$processes" ]; do
  [ "$tries" -lt {_KILL_ATTEMPTS} ] || {{ echo "these processes do not exit: $processes" >&2; exit 1; }}
  kill -KILL $processes 2>/dev/null || true
  tries=$((tries + 1)); sleep 0.1
done
systemctl stop {_POD_SLICE} 2>/dev/null || true"""),
            unless=sh(t"false") if target.runs_pods else is_stopped,
        ),
        Command(
            "unmount the pods' volumes",
            sh(t"""\
{{ {mounted} || true; }} | while read -r path; do
  path=$(printf '%b' "$path"); umount "$path" 2>/dev/null || umount --lazy "$path"
done
rm -f /run/netns/cni-*
! {mounted} >&2"""),
            unless=sh(t"false") if target.runs_pods else sh(t"! {mounted}"),
        ),
    ]


def network(target: Target) -> list[Step]:
    """Remove the interfaces, firewall rules, routes and addresses that our services created."""
    cluster, is_node = target.cluster, target.is_owner(Owner.NODE)
    tables = (*(_POD_TABLES if is_node else ()), MASQUERADE_TABLE, HANDOVER_TABLE, SERVICE_TABLE)
    return [
        *(_remove_pod_network() if is_node else ()),
        isolation.REMOVE,
        _run_if_found("remove the nftables rules", delete_tables(*tables), list_tables(*tables)),
        *(
            _run_if_found(
                "remove the routes to pods",
                sh(t"ip -{cidr.version} route flush root {cidr}"),
                sh(t"ip -{cidr.version} route show root {cidr} | grep ."),
            )
            for cidr in cluster.settings.network.pod_cidrs
        ),
        *_remove_ipvs_service(cluster, target.host),
        *_release_vips(cluster),
        *REMOVE_RULES,
    ]


def _remove_pod_network() -> list[Step]:
    links = (*flannel.LINKS, BRIDGE, kube_proxy.IPVS_LINK, *cilium.LINKS)
    return [
        _run_if_found(
            "remove the network interfaces",
            sh(
                t"[ ! -e /sys/class/net/{kube_proxy.IPVS_LINK} ] || ipvsadm --clear\n"
                t"for link in {links}; do [ ! -e /sys/class/net/$link ] || ip link delete $link; done"
            ),
            sh(t"ls -d {[f'/sys/class/net/{link}' for link in links]}"),
        ),
        cilium.REMOVE,
        _run_if_found(
            "remove the iptables rules",
            delete_chains(_CHAINS),
            sh(t"{{ iptables-save; ip6tables-save; }} | grep -E '{_CHAINS}'"),
        ),
        _run_if_found("remove the IP sets", delete_ipsets(_SETS), list_ipsets(_SETS)),
    ]


_POD_TABLES = ("kube-proxy", "flannel-ipv4", "flannel-ipv6", "cni_hostport", GATE_TABLE, EDGE_TABLE)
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
    table = sh(t"[ ! -e /proc/net/ip_vs ] || ipvsadm --save --numeric")  # ipvsadm would load the module
    return [
        _run_if_found(
            f"remove the IPVS service {service}",
            sh(t"ipvsadm --delete-service --tcp-service {service}"),
            sh(t"{{ {table}; }} | grep -F -- '-A -t {service} '"),
        )
    ]


def _release_vips(cluster: Cluster) -> list[Step]:
    steps: list[Step] = []
    for vip in cluster.with_vips6(cluster.vips):
        shown = sh(t"ip -{vip.version} -o address show to {vip}/{vip.max_prefixlen}")
        drop = sh(t'{shown} | while read -r _ device _ address _; do ip address delete "$address" dev "$device"; done')
        steps.append(_run_if_found(f"release the VIP {vip}", drop, sh(t"{shown} | grep .")))
    return steps


def state(target: Target) -> list[Step]:
    """Move aside or delete the host's data, delete the state of its daemons, and unmount their disks."""
    return [
        *(step for step in disposals(target) if not isinstance(step, Keeps)),
        _delete("delete the state of the daemons", target.own(STATE)),
        *map(disks.uninstall, disks.DIRECTORIES),
    ]


def _delete(title: str, contents: Sequence[Content]) -> Step:
    return Deleted(title, tuple(pattern for content in contents for pattern in content.patterns), holds=None)


def programs(target: Target) -> list[Step]:
    """Remove the units, configuration, credentials, binaries and links to them."""
    commands = sh(
        t"find {(*LOCAL_COMMANDS, *cni_plugins.PATHS)} -maxdepth 0 \\( -type l -lname '{OPT}/*'"
        t" -o -type f -size -{_SCRIPT_KIB}k -exec grep -qF '{MARK}' {{}} \\; \\) -print 2>/dev/null;"
        t" {cni_plugins.LIST_COPIES}"
    )
    files = sh(t"{containerd.LIST_OWN_FILES}; ls -d {_plain_files(target)} 2>/dev/null")
    binaries = Deleted("delete the binaries", BINARIES.patterns, BINARIES.holds, named_as=BINARIES.directory)
    return [
        _run_if_found(
            "remove the units",
            sh(
                t"rm -f $({_OWN_UNITS})\nsystemctl daemon-reload\n"
                t"systemctl reset-failed {ALL_UNITS} 2>/dev/null || true"
            ),
            _OWN_UNITS,
        ),
        _run_if_found(
            "remove the commands", sh(t"rm -f $(set +e; {commands}) {cni_plugins.CNI_BIN}/.*.kbootstrap"), commands
        ),
        PruneRegistries(()),
        _run_if_found("remove the configuration", sh(t"rm -f $(set +e; {files})"), files),
        _delete("delete the credentials", PROGRAMS),
        *([binaries] if target.options.allows(BINARIES.holds) else ()),
    ]


def _plain_files(target: Target) -> list[PurePosixPath]:
    """Return the files that do not say who has written them, but are kbootstrap's on a host with their daemon."""
    of_node = (containerd.PROXY, containerd.CNI_CONFIG / flannel.CONFLIST, flannel.NETWORK_CONFIG, _SHUTDOWN_INHIBITOR)
    return [FORWARDING, etcd.INITIAL_CLUSTER, *(of_node if target.is_owner(Owner.NODE) else ())]


_REPLACED: tuple[PurePosixPath | Pattern, ...] = (
    *map(unit_path, ALL_UNITS),
    *LOCAL_COMMANDS,
    *cni_plugins.PATHS,
    *(containerd.CONFIG, containerd.CRICTL_CONFIG, Pattern(containerd.CNI_CONFIG / "*"), Pattern(CERTS / "*/*")),
)
_RESTORE_ORIGINALS = Command(
    "restore the files that kbootstrap has replaced",
    sh(t"{restore_originals(_REPLACED)}\nsystemctl daemon-reload"),
    unless=sh(t'[ -z "$(ls -d {saved_originals(_REPLACED)})" ]'),
)


def system(target: Target) -> list[Step]:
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
            sh(t"rm -f {files}\nsystemctl restart systemd-journald"),
            sh(t"ls -d {files}"),
        ),
        _run_if_found(
            "remove NetworkManager's settings",
            sh(t"rm {NETWORK_MANAGER_FILE}\n{RELOAD_NETWORK_MANAGER}"),
            sh(t"ls {NETWORK_MANAGER_FILE}"),
        ),
        _run_if_found(
            "remove the exemptions from needrestart",
            sh(t"rm {needrestart.CONFIG}\nrmdir {needrestart.CONFIG.parents[:2]} 2>/dev/null || true"),
            sh(t"ls {needrestart.CONFIG}"),
        ),
        RESET_CPU_WEIGHT,
        RESTORE_SELINUX,
        *(_remove_user(name, home) for name, home in users),
    ]
    if target.cluster.settings_for(target.host).host.swap == "disable":
        steps.append(
            Command(
                "allow swap again",
                sh(t"systemctl unmask --quiet {('swap.target', *SWAP_SERVICES)}"),
                unless=sh(t'[ "$(systemctl is-enabled swap.target)" != masked ]'),
            )
        )
    if target.options.packages:
        remove = for_own_distro(lambda distro: distro.remove_script(INSTALLED))
        steps.append(
            _run_if_found(
                "remove the packages that kbootstrap installed",
                sh(t"{remove}\nrm -f {INSTALLED} {PRESET}\nrmdir {PRESET.parent} 2>/dev/null || true"),
                sh(t"ls {INSTALLED}"),
            )
        )
    if target.options.purpose == Purpose.REPLACE:  # other installations' files must stay out of the way
        return steps
    return [*steps, _RESTORE_ORIGINALS, RESTORE_FORMER_FILES]


def _remove_user(name: str, home: PurePosixPath) -> Step:
    """Remove a system user that kbootstrap created. A user with the same name but another home directory is kept."""
    ours = sh(t"getent passwd {name} | grep -qF ':{home}:/usr/sbin/nologin'")
    return Command(f"remove the user {name}", sh(t"userdel {name}"), unless=sh(t"! {ours}"))


def marks(_target: Target) -> list[Step]:
    """Remove kbootstrap's cache; the host's release follows. The journal is kept: it records the reset."""
    return [_delete("remove the cache", (CACHE,))]


def own_directories(target: Target) -> list[PurePosixPath]:
    """Return the directories that a reset empties, unless they have other files. Each precedes its parent."""
    shared = (STATE_DIR, PurePosixPath("/run"))
    found = {content.directory for content in target.own(CONTENTS) if content.directory not in shared}
    return sorted({*found, STATIC_POD_DIRECTORY}, reverse=True)


def removable_directories(target: Target) -> list[PurePosixPath]:
    """Return the directories to remove in the end if they are empty. Each precedes its parent."""
    found = {*own_directories(target), *(file.parent for file in _plain_files(target))}
    if target.is_owner(Owner.NODE):
        runtime = PurePosixPath("/opt/containerd")
        found |= {CERTS, disks.CONTAINERD.path, containerd.CNI_CONFIG.parent, kubelet.DIRECTORY / "checkpoints"}
        found |= {cni_plugins.CNI_BIN, cni_plugins.CNI_BIN.parent, runtime, runtime / "bin", runtime / "lib"}
    return sorted({*found, *filter(None, [target.local_volumes])}, reverse=True)


PHASES: Mapping[str, Callable[[Target], list[Step]]] = {
    "services": services,
    "workloads": workloads,
    "network": network,
    "state": state,
    "programs": programs,
    "system": system,
    "marks": marks,
}
"""Step builders by phase in playbooks/reset.yml."""


def _run_if_found(title: str, script: Script, found: Script) -> Command:
    """Return a step that runs `script` only if the shell command `found` prints something."""
    return Command(title, script, unless=sh(t'[ -z "$( {found} )" ]'))
