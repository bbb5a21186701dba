"""Check that a node's kernel, and the files that set its parameters, permit what Kubernetes needs."""

from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.host import apparmor
from kbootstrap.components.host.system import KUBELET_SYSCTLS, SYSCTL_LINK, kernel_parameters
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.sysctls import SYSCTL_CONF, SYSCTL_FILE, UFW_SYSCTL_CONF, SysctlSettings, proc_path
from kbootstrap.health.preflight.software import IS_MANAGED
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.versions import Version
from kbootstrap.planning.artifacts import release_of
from kbootstrap.shell import sh

KUBELET_PARAMETERS = {**KUBELET_SYSCTLS, "kernel.keys.root_maxkeys": "1000000", "kernel.keys.root_maxbytes": "25000000"}
"""The kubelet exits if one of these has another value and cannot be set (setupKernelTunables)."""
USER_NAMESPACE_GATE = "KubeletInUserNamespace"
"""In a user namespace, this feature gate makes the kubelet ignore its parameters and /dev/kmsg."""
FIRST_WITH_USER_NAMESPACE_GATE = Version(1, 37, 0)
FORWARDING = "net.ipv4.ip_forward"
CONNTRACK_MAX = "net.netfilter.nf_conntrack_max"
STACKING = "kernel.apparmor_restrict_unprivileged_unconfined"
"""If 1, as on recent Ubuntu, a process that `runc exec` starts gets the AppArmor label `PROFILE//&unconfined`."""
FIRST_CONTAINERD_WITH_STACKING = Version(2, 3, 8)
"""The first version whose default profile lets processes with that label signal each other (contrib/apparmor)."""

READS_KERNEL_LOG = Succeeds(sh(t"true </dev/kmsg"))
IN_INITIAL_USER_NAMESPACE = Succeeds(sh(t"[ ! -e /proc/self/uid_map ] || grep -qw 4294967295 /proc/self/uid_map"))
SETS_CONNTRACK_MAX = Succeeds(sh(t"[ ! -e {proc_path(CONNTRACK_MAX)} ] || [ -w {proc_path(CONNTRACK_MAX)} ]"))
HAS_PLAIN_LABELS = Succeeds(sh(t"! grep -qsx 1 {proc_path(STACKING)} || [ ! -d /sys/kernel/security/apparmor ]"))
"""Also true in a container that cannot load profiles, such as a lab host."""


def can_have(key: str, value: str) -> Succeeds:
    """Return a fact: whether a kernel parameter has the value or can be set."""
    return Succeeds(sh(t"[ -w {proc_path(key)} ] || grep -qx {value} {proc_path(key)}"))


def kernel_facts(host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_kernel` needs."""
    if not host.is_node:
        return ()
    parameters = (can_have(key, value) for key, value in {**KUBELET_PARAMETERS, FORWARDING: "1"}.items())
    return (READS_KERNEL_LOG, IN_INITIAL_USER_NAMESPACE, SETS_CONNTRACK_MAX, HAS_PLAIN_LABELS, *parameters, IS_MANAGED)


def check_kernel(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Check a node's access to its kernel. A host that is already in the cluster only gets warnings."""
    if not host.is_node:
        return
    for message, hint in _denied(cluster, host, facts):
        yield Problem.of(host.name, "system-container", message, hint, warning=facts[IS_MANAGED])
    if not facts[HAS_PLAIN_LABELS] and cluster.settings_for(host).host.sysctls.get(STACKING) != "0":
        yield from _stacked_labels(cluster, host)
    if not facts.get(apparmor.IS_COMPLETE, True) and not apparmor.installs_apparmor(cluster, facts):
        yield Problem.of(
            host.name,
            "system-apparmor",
            "has AppArmor but no apparmor_parser: pods run unconfined, and those that name a profile do not start",
            f"on the host: install the package {apparmor.PACKAGE}, then restart containerd if it is running",
            warning=True,
        )


def _denied(cluster: Cluster, host: Host, facts: Facts) -> Iterator[tuple[str, str]]:
    """Yield the message and the hint for each access that the kernel denies."""
    is_exempt = not facts[IN_INITIAL_USER_NAMESPACE] and _has_user_namespace_gate(cluster, host)
    if not is_exempt and not facts[READS_KERNEL_LOG]:
        yield (
            "cannot open /dev/kmsg, without which the kubelet does not start",
            "use a virtual machine, or pass /dev/kmsg into the container",
        )
    needed = {**({} if is_exempt else KUBELET_PARAMETERS), FORWARDING: "1"}
    if wrong := {key: value for key, value in needed.items() if not facts[can_have(key, value)]}:
        settings = " ".join(f"{key}={value}" for key, value in wrong.items())
        # Network parameters belong to the container, all others to the machine.
        other = "make /proc/sys writable in the container"
        if FORWARDING not in wrong:
            other = f"on the machine that runs the container, and in its /etc/sysctl.d: sysctl -w {settings}"
        yield f"has read-only kernel parameters, and a node needs {settings}", f"use a virtual machine, or {other}"
    conntrack = cluster.settings.kube_proxy.config.get("conntrack")
    keeps_max = isinstance(conntrack, dict) and conntrack.get("maxPerCore") == 0
    if cluster.settings.has_kube_proxy and not (facts[SETS_CONNTRACK_MAX] or keeps_max):
        yield (
            f"{CONNTRACK_MAX} is read-only, and kube-proxy exits if it cannot set it",
            "keep the machine's value: kube_proxy: {config: {conntrack: {maxPerCore: 0}}}",
        )


def _has_user_namespace_gate(cluster: Cluster, host: Host) -> bool:
    kubelet = cluster.settings_for(host).kubelet
    if f"{USER_NAMESPACE_GATE}=true" in kubelet.extra_args.get("feature-gates", ""):
        return True
    gates, default = kubelet.config.get("featureGates"), cluster.kubernetes >= FIRST_WITH_USER_NAMESPACE_GATE
    return bool(gates.get(USER_NAMESPACE_GATE, default)) if isinstance(gates, dict) else default


def _stacked_labels(cluster: Cluster, host: Host) -> Iterator[Problem]:
    containerd = release_of(cluster).versions["containerd"]
    if Version.parse(containerd) < FIRST_CONTAINERD_WITH_STACKING:
        yield Problem.of(
            host.name,
            "system-apparmor",
            f"stacks AppArmor labels: with containerd {containerd}, the processes of `kubectl exec` and of exec probes"
            " cannot signal each other",
            "remove containerd from artifacts.versions, to get the default version; a node that has run pods"
            " keeps the old profile until it reboots",
            warning=True,
        )


def check_sysctls(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Warn about sysctl files that conflict with kbootstrap's. Those that sort before it are defaults, and ignored."""
    ours = kernel_parameters(cluster, host)
    for other in facts[SysctlSettings()]:
        wanted = ours.values.get(other.key)
        is_later = other.file.name > SYSCTL_FILE.name
        if wanted is not None and is_later and not ours.accepts(other.key, other.value, wanted):
            yield Problem.of(
                host.name,
                "system-sysctl",
                f"{other.file} sets {other.key} = {other.value}, the cluster needs {wanted}; {_winner(other.file)}",
                f"on the host: remove that line from {other.file}",
                warning=True,
            )


def check_forwarding_at_boot(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Report the files of `check_sysctls` that would turn off a node's forwarding at the next boot."""
    winners = [other for other in facts[SysctlSettings()] if other.key == FORWARDING and _wins(other.file)]
    return check_sysctls(cluster, host, Facts({SysctlSettings(): winners}))


def _wins(file: PurePosixPath) -> bool:
    return file == UFW_SYSCTL_CONF or (file != SYSCTL_CONF and file.name > SYSCTL_LINK.name)


def _winner(file: PurePosixPath) -> str:
    if file == SYSCTL_CONF:
        return "kbootstrap's value wins at boot, but not after `sysctl --system` or `sysctl -p`"
    if _wins(file):
        return "that file is applied after kbootstrap's, and wins at the next boot"
    return "kbootstrap's value wins"
