"""Check a host's operating system, architecture, tools and memory."""

from collections.abc import Iterator, Sequence
from typing import Any

from kbootstrap.artifacts.artifact import ARCHITECTURES, Architecture
from kbootstrap.components.host.packages import lacks_own_packages
from kbootstrap.components.host.system import modules
from kbootstrap.distros.catalogue import distro_of
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.identity import HostIdentity, Identity
from kbootstrap.facts.system.swap import SERVICES, SwapAtBoot
from kbootstrap.health.preflight.distro import release_number
from kbootstrap.health.preflight.software import IN_CONTAINER, IS_MANAGED
from kbootstrap.model.cluster import Cluster, Host, has_application_proxy
from kbootstrap.model.sections.addons import CILIUM
from kbootstrap.shell import sh

FIRST_UBUNTU_WITH_EDGE = (24, 4)
"""The first Ubuntu release whose Nginx has `ssl_reject_handshake` (1.19.4). Ubuntu 22.04 has 1.18."""

OLDEST_KERNEL = (5, 4)
"""The first long-term kernel after 5.2; runc advises against older ones, whose freezer is unreliable
(Kubernetes documentation, "Linux Kernel Version Requirements")."""
OLDEST_CILIUM_KERNEL = (5, 10)
"""From Cilium's "System Requirements"."""
OLDEST_NFTABLES_KERNEL = (5, 13)
"""The oldest kernel for kube-proxy's nftables mode (Kubernetes documentation, "Linux Kernel Version Requirements")."""

MIN_MEMORY = 700 * 2**20
"""The minimum memory for the daemons alone. An idle control-plane host uses 535 MB (measured)."""
MIN_BALANCER_MEMORY = 200 * 2**20
"""The minimum memory of a load balancer, which runs only Nginx and keepalived."""
RECOMMENDED_MEMORY = 1700 * 10**6
RECOMMENDED_CPUS = 2
"""kubeadm's requirements for a control-plane host."""

FIRST_WITHOUT_CGROUP_V1 = (1, 35)
"""The first version in which kubelet rejects cgroup v1 unless failCgroupV1 is false (KEP-5573)."""

TOOL_PACKAGES = {
    "base64": "coreutils",
    "sha256sum": "coreutils",
    "cmp": "diffutils",
    "modprobe": "kmod",
    "ip": "iproute2",
    "sysctl": "procps",
}
"""The package of each tool whose package has a different name."""

_LOADED = {
    "overlay": sh(t"grep -qw overlay /proc/filesystems"),
    "br_netfilter": sh(t"[ -d /proc/sys/net/bridge ]"),
    "ip_vs": sh(t"[ -e /proc/net/ip_vs ]"),
    "wireguard": sh(t"[ -d /sys/module/wireguard ]"),
}
"""Commands that detect a loaded module, even in a container. For other modules, a container relies on the
underlying kernel to load them on demand."""
_BRIDGE_FILTER = "br_netfilter"
"""The kernel never loads this module on demand, and `up` loads none in a container."""
_WITHOUT_IPVS = ", or set kube_proxy: {mode: nftables}"
_WITHOUT_WIREGUARD = " (for a container: modprobe wireguard on its machine), or set flannel: {backend: vxlan}"
_WITHOUT_LVS = ", or remove load_balancer: {lvs: …}: Nginx also works without it"
_WITHOUT_TUNNEL = ", or use a method other than tunnel in load_balancer: {lvs: …}"


IS_64_BIT = Succeeds(sh(t'[ "$(getconf LONG_BIT)" != 32 ]'))
"""The 32-bit Raspberry Pi OS boots a 64-bit kernel, so `uname -m` does not tell."""
HAS_MEMORY_CGROUP = Succeeds(sh(t"! grep -vqsw memory /sys/fs/cgroup/cgroup.controllers"))
"""Also true with cgroup v1, which has no such file."""
ARCHITECTURE_FACTS = (IS_64_BIT, HAS_MEMORY_CGROUP)
SWAP_FACTS = (SwapAtBoot(), IS_MANAGED, IN_CONTAINER)


def machine_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_machine` needs in addition to the host's identity."""
    own = map(_is_available, cluster.settings_for(host).host.modules)
    return [*map(_module_guard, modules(cluster, host)), *own, *SWAP_FACTS]


def check_machine(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Check the host's operating system, kernel, cgroup version and resources."""
    identity = facts[Identity()]
    yield from _system(host, identity)
    yield from _edge(cluster, host, identity)
    yield from _kernel(cluster, host, identity)
    yield from _missing_modules(cluster, host, facts)
    yield from _cgroup(cluster, host, identity)
    yield from _resources(cluster, host, identity)
    yield from check_swap(cluster, host, facts)


def check_swap(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report swap that the kubelet rejects, now or after the next boot."""
    identity = facts[Identity()]
    swap = cluster.settings_for(host).host.swap
    if facts[IN_CONTAINER] and identity.swap_bytes and (swap == "disable" or (swap == "refuse" and host.is_node)):
        yield Problem.of(
            host.name,
            "resources-swap",
            f"is a container, and the machine that runs it has swap enabled ({identity.swap_bytes / 1e6:.0f} MB)",
            "set host: {swap: allow}",
        )
    elif host.is_node and swap == "refuse":
        yield from _swap(host, identity, facts)


def _system(host: Host, identity: HostIdentity) -> Iterator[Problem]:
    missing = set(identity.missing_tools)
    if not identity.has_systemd or "systemctl" in missing:
        yield Problem.of(
            host.name, "system-no-systemd", "systemd is not running", "boot it with systemd as its init system"
        )
    lacking = sorted(missing - {"apt-get", "systemctl"})
    if lacking:
        hint = distro_of(identity).install_hint(*(TOOL_PACKAGES.get(tool, tool) for tool in lacking))
        yield Problem.of(host.name, "system-missing-tools", f"lacks {', '.join(lacking)}", hint)


def _edge(cluster: Cluster, host: Host, identity: HostIdentity) -> Iterator[Problem]:
    if (
        has_application_proxy(cluster, host)
        and identity.os == "ubuntu"
        and release_number(identity.os_version) < FIRST_UBUNTU_WITH_EDGE
    ):
        yield Problem.of(
            host.name,
            "system-old-nginx",
            f"Nginx on Ubuntu {identity.os_version} cannot reject a name that has no certificate (before 1.19.4)",
            "use Debian 12 or Ubuntu 24.04 on the load balancers",
        )


def _kernel(cluster: Cluster, host: Host, identity: HostIdentity) -> Iterator[Problem]:
    nftables = host.is_node and cluster.settings.has_kube_proxy and cluster.settings.kube_proxy.mode == "nftables"
    cilium = host.is_node and cluster.settings.network.cni == CILIUM
    oldest, reason = (OLDEST_CILIUM_KERNEL, ", which Cilium needs") if cilium else (OLDEST_KERNEL, "")
    other = ", or set kube_proxy: {mode: iptables}" if nftables and release_number(identity.kernel) >= oldest else ""
    if nftables:
        oldest, reason = OLDEST_NFTABLES_KERNEL, ", which kube-proxy's nftables mode needs"
    if release_number(identity.kernel) >= oldest:
        return
    wanted = ".".join(str(number) for number in oldest)
    yield Problem.of(
        host.name,
        "system-old-kernel",
        f"its kernel is {identity.kernel}, older than {wanted}{reason}",
        f"install kernel {wanted} or later and reboot{other}",
    )


def _module_guard(name: str) -> Succeeds:
    loaded = _LOADED.get(name, sh(t"systemd-detect-virt --quiet --container"))
    if name == _BRIDGE_FILTER:
        return Succeeds(sh(t"{loaded} || {{ ! {IN_CONTAINER.command} && modprobe --dry-run --quiet {name}; }}"))
    return Succeeds(sh(t"{loaded} || {_is_available(name).command}"))


def _is_available(module: str) -> Succeeds:
    return Succeeds(sh(t"[ -d /sys/module/{module} ] || modprobe --dry-run --quiet {module}"))


def _missing_own_modules(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report the missing modules of `host.modules`: as a warning if `up` may yet install them, or loads none."""
    own = cluster.settings_for(host).host.modules
    if not (missing := ", ".join(name for name in own if not facts[_is_available(name)])):
        return
    reason = ""
    if facts[IN_CONTAINER]:
        reason = "`up` loads no module in a container: use modprobe on the machine that runs it"
    elif lacks_own_packages(cluster, host, facts) or distro_of(facts[Identity()]).install_modules_script():
        reason = "`up` fails unless a package that it installs has them"
    hint = reason or "check the name with modinfo, or add the package that has the module to host.packages"
    message = f"its kernel has no {missing}, which host.modules lists"
    yield Problem.of(host.name, "system-kernel-module", message, hint, warning=bool(reason))


def _missing_modules(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    yield from _missing_own_modules(cluster, host, facts)
    missing = [name for name in modules(cluster, host) if not facts[_module_guard(name)]]
    if _BRIDGE_FILTER in missing and facts[IN_CONTAINER]:
        missing.remove(_BRIDGE_FILTER)
        yield Problem.of(
            host.name,
            "system-kernel-module",
            f"is a container, and {_BRIDGE_FILTER} is not loaded: Services fail between the pods of one node",
            f"on the machine that runs the container: modprobe {_BRIDGE_FILTER}, and list it in /etc/modules",
            warning=facts[IS_MANAGED],
        )
    if missing and distro_of(facts[Identity()]).install_modules_script():
        hint = "`up` installs the package with the running kernel's extra modules"
        yield Problem.of(
            host.name, "system-kernel-module", f"its kernel has no {', '.join(missing)} yet", hint, warning=True
        )
    else:
        for name in missing:
            without = {"ip_vs": _WITHOUT_LVS if host.is_load_balancer else _WITHOUT_IPVS, "ipip": _WITHOUT_TUNNEL}
            without["wireguard"] = _WITHOUT_WIREGUARD
            other = next((hint for prefix, hint in without.items() if name.startswith(prefix)), "")
            yield Problem.of(
                host.name,
                "system-kernel-module",
                f"its kernel has no {name}, neither built in nor as a module",
                f"install the distribution's full kernel package{other}",
            )


def _cgroup(cluster: Cluster, host: Host, identity: HostIdentity) -> Iterator[Problem]:
    allowed = cluster.settings_for(host).kubelet.config.get("failCgroupV1") is False
    if allowed or not host.is_node or identity.cgroup_version != 1:
        return
    version = cluster.kubernetes
    yield Problem.of(
        host.name,
        "system-cgroup",
        f"runs cgroup v1, which kubelet {version} does not support",
        "boot it with systemd.unified_cgroup_hierarchy=1, or set kubelet: {config: {failCgroupV1: false}}",
        warning=(version.major, version.minor) < FIRST_WITHOUT_CGROUP_V1,
    )


def _resources(cluster: Cluster, host: Host, identity: HostIdentity) -> Iterator[Problem]:
    memory = f"has {identity.memory_bytes / 1e6:.0f} MB of memory"
    minimum = MIN_BALANCER_MEMORY if host.is_load_balancer else MIN_MEMORY
    if identity.memory_bytes < minimum:
        yield Problem.of(
            host.name, "resources-memory", f"{memory}; the minimum is {minimum / 1e6:.0f} MB", "give it more memory"
        )
    elif host.is_control_plane and identity.memory_bytes < RECOMMENDED_MEMORY:
        yield Problem.of(
            host.name,
            "resources-memory",
            f"{memory}; a control-plane host should have {RECOMMENDED_MEMORY / 1e6:.0f} MB",
            "give it more memory, or expect it to run short under load",
            warning=True,
        )
    if host.is_control_plane and identity.cpus < RECOMMENDED_CPUS:
        yield Problem.of(
            host.name,
            "resources-cpu",
            f"has {identity.cpus} CPU; a control-plane host should have {RECOMMENDED_CPUS}",
            "give it another CPU",
            warning=True,
        )


def _swap(host: Host, identity: HostIdentity, facts: Facts) -> Iterator[Problem]:
    """Check for swap. A running kubelet survives swap being enabled, but cannot restart."""
    sources = facts[SwapAtBoot()]
    if identity.swap_bytes:
        yield Problem.of(
            host.name,
            "resources-swap",
            f"has swap enabled ({identity.swap_bytes / 1e6:.0f} MB), which kubelet rejects",
            "on the host: swapoff -a, and remove swap from /etc/fstab; or set host: {swap: disable}"
            " (kbootstrap turns it off) or {swap: allow}",
        )
    elif sources:
        yield Problem.of(
            host.name,
            "resources-swap",
            f"will enable swap at the next boot ({', '.join(sources)}), and kubelet would then fail to start",
            "set host: {swap: disable} (kbootstrap keeps it off) or {swap: allow}; or on the host: "
            f"systemctl mask swap.target {' '.join(source for source in sources if source in SERVICES)}".strip(),
            warning=facts[IS_MANAGED],
        )


def check_architecture(_cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Check that there are artifacts for the host, and that an arm64 host can run them."""
    machine = facts[Identity()].arch
    if machine not in ARCHITECTURES:
        hint = f"kbootstrap supports {' and '.join(ARCHITECTURES)}: install a 64-bit system, or use another machine"
        yield Problem.of(host.name, "system-architecture", f"its architecture is {machine}", hint)
    if ARCHITECTURES.get(machine) != Architecture.ARM64:
        return
    if not facts[IS_64_BIT]:
        hint = "install the arm64 edition of the operating system"
        yield Problem.of(host.name, "system-architecture", "runs a 32-bit system on a 64-bit kernel", hint)
    if host.is_node and not facts[HAS_MEMORY_CGROUP]:
        yield Problem.of(
            host.name,
            "system-cgroup",
            "its kernel's memory cgroup is off, and the kubelet needs it",
            "add cgroup_enable=memory to the kernel's command line (on a Raspberry Pi, to the first line of"
            " /boot/firmware/cmdline.txt) and reboot",
        )
