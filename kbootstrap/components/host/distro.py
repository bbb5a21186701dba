"""What only some distributions need: separately packaged kernel modules, network managers and SELinux."""

from collections.abc import Sequence
from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command, after_change
from kbootstrap.steps.file import Absent, Directory, File
from kbootstrap.steps.package import InstallModules
from kbootstrap.steps.step import Step

NETWORK_MANAGER_FILE = PurePosixPath("/etc/NetworkManager/conf.d/90-kbootstrap.conf")
RELOAD_NETWORK_MANAGER = sh(t"! systemctl is-active --quiet NetworkManager || nmcli general reload conf")
_NETWORK_MANAGER_STAMP = STATE_DIR / "stamps/NetworkManager.conf"
_UNMANAGED = ("cni0", "flannel.*", "veth????????", "kube-ipvs0", "tunl0")
"""NetworkManager would put these into firewalld's default zone, and may run DHCP on them."""

NETWORKD_FILE = PurePosixPath("/etc/systemd/networkd.conf.d/90-kbootstrap.conf")

SELINUX_CONFIG = PurePosixPath("/etc/selinux/config")
SELINUX_ENFORCES = sh(
    t"case $(getenforce) in Enforcing) ;; Permissive) grep -qi '^SELINUX=.\\?enforcing' {SELINUX_CONFIG} ;; "
    t"*) false ;; esac"
)
"""Shell test for whether SELinux is enforcing, or will be after the next boot."""
_SELINUX_BACKUP = STATE_DIR / "selinux-mode"
"""The configured mode before kbootstrap changed it."""

RESTORE_SELINUX = Command(
    "restore SELinux's mode",
    sh(
        t"sed -i --follow-symlinks -e '/^SELINUX=/{{ r {_SELINUX_BACKUP}' -e 'd; }}' {SELINUX_CONFIG}\n"
        t"! {{ {SELINUX_ENFORCES}; }} || setenforce 1\nrm {_SELINUX_BACKUP}"
    ),
    unless=sh(t"[ ! -e {_SELINUX_BACKUP} ]"),
)
"""Part of `reset`. `up` never makes a running cluster's host enforcing."""

_SET_PERMISSIVE = Command(
    "make SELinux permissive",
    sh(
        t"[ -s {_SELINUX_BACKUP} ] || grep '^SELINUX=' {SELINUX_CONFIG} >{_SELINUX_BACKUP}\n"
        t"sed -i --follow-symlinks 's/^SELINUX=.*/SELINUX=permissive/' {SELINUX_CONFIG}\nsetenforce 0"
    ),
    unless=sh(t"! {{ {SELINUX_ENFORCES}; }}"),
)


def prepare_distro(ctx: HostContext, modules: Sequence[str]) -> list[Step]:
    """Prepare a host as its distribution requires, before the kernel `modules` are loaded."""
    steps: list[Step] = []
    if ctx.distro.has_selinux and ctx.settings.host.selinux == "permissive":
        steps.append(_SET_PERMISSIVE)
    if modules and (script := ctx.distro.install_modules_script()):
        steps.append(InstallModules(tuple(modules), script, ctx.http_proxy.environment if ctx.http_proxy else {}))
    if ctx.distro.has_network_manager and ctx.host.is_node:
        devices = ";".join(f"interface-name:{name}" for name in _unmanaged_links(ctx))
        steps += [
            Directory(NETWORK_MANAGER_FILE.parent),
            File(NETWORK_MANAGER_FILE, f"[keyfile]\nunmanaged-devices+={devices}\n".encode()),
            after_change(
                "reload NetworkManager's configuration",
                RELOAD_NETWORK_MANAGER,
                NETWORK_MANAGER_FILE,
                _NETWORK_MANAGER_STAMP,
            ),
        ]
    return [*steps, *_protect_routes(ctx)]


def _protect_routes(ctx: HostContext) -> list[Step]:
    """Keep systemd-networkd from deleting the pod network's routes and rules. It reads the file when it restarts.

    The routes of flannel's tunnels are on devices that it does not manage.
    """
    settings = ctx.cluster.settings
    is_exposed = settings.network.cni == CILIUM or (settings.network.cni == "flannel" and not settings.is_tunnelled)
    if not (ctx.host.is_node and is_exposed):
        return [Absent(NETWORKD_FILE)]
    content = b"[Network]\nManageForeignRoutes=no\nManageForeignRoutingPolicyRules=no\n"
    return [Directory(NETWORKD_FILE.parent), File(NETWORKD_FILE, content)]


def _unmanaged_links(ctx: HostContext) -> Sequence[str]:
    network = ctx.cluster.settings.network
    ipv6 = ("flannel-v6.*",) if network.is_dual_stack else ()
    wireguard = ("flannel-wg*",) if ctx.cluster.settings.flannel.backend == "wireguard" else ()
    cilium = ("cilium_*", "lxc_health", "lxc????????????") if network.cni == CILIUM else ()
    return (*_UNMANAGED, *ipv6, *wireguard, *cilium)
