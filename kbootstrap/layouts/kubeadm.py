"""The layout of kubeadm: static pods, and an etcd that is a static pod or a systemd unit. kubespray builds on it.

Such hosts have no configured etcdctl, and their keys may be anywhere. Both are found through the running processes.
"""

import base64
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Self

from kbootstrap.facts.fact import CommandFact, Fact
from kbootstrap.facts.installed.certificates import CertificateFiles
from kbootstrap.facts.installed.etcd import EtcdMembers
from kbootstrap.facts.system.units import UnitState, UnitStatus
from kbootstrap.kube.requests import ADMIN_CONF, KUBELET_CONF
from kbootstrap.layouts.layout import Layout
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.host_files import STATIC_POD_DIRECTORY
from kbootstrap.model.versions import Version
from kbootstrap.pki import paths
from kbootstrap.resources import script_file
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.transport.timeouts import scaled

FUNCTIONS = script_file(__package__, "kubeadm")
MANIFESTS = STATIC_POD_DIRECTORY
STATIC_PODS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
HALT_SECONDS = 30
KUBELET_PKI = PurePosixPath("/var/lib/kubelet/pki")
ETCD_DATA = sh(t"$(sh -c {quote(FUNCTIONS + sh(t'option $(etcd_process) data-dir'))})")
"""A shell expression for the data directory of the running etcd member."""

_KUBECONFIGS = ("admin", "super-admin", "controller-manager", "scheduler", "kubelet")
_CERTIFICATES = (paths.PKI, KUBELET_PKI, *(paths.KUBERNETES / f"{name}.conf" for name in _KUBECONFIGS))
"""Not all of /etc/kubernetes: every `kubeadm upgrade` leaves copies there."""
_KUBESPRAY_ETCD = PurePosixPath("/etc/ssl/etcd/ssl")
_ETCD_JOIN_PHASE = Version(1, 33, 0)
"""From here on, ControlPlaneKubeletLocalMode is on by default, and etcd joins in a phase of its own."""
_COMMANDS = frozenset({"adopt", "backup", "etcd", "recover", "restore", "resume"})
_UNITS = ("kubelet.service", "etcd-backup.timer", "etcd-backup-changes.service")


def _pod(unit: str) -> str:
    return unit.removesuffix(".service")


def find_manifest(unit: str) -> Script:
    """Return shell code that defines FUNCTIONS, and sets `manifest` and `parked` for a daemon's static pod."""
    return sh(t"{FUNCTIONS}find_manifest {_pod(unit)}\n")


def find_processes(name: str) -> Script:
    """Return the call of FUNCTIONS that prints the /proc directories of a control-plane daemon."""
    return sh(t"etcd_process") if name == "etcd" else sh(t"processes {name}")


@dataclass(frozen=True, slots=True)
class DaemonProcess(Fact[UnitStatus]):
    """The state of a control-plane daemon, from its process. It is not loaded if it has no manifest or unit either."""

    name: str

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        return FUNCTIONS + joined(
            sh(
                t'if [ -n "$({find_processes(fact.name)})" ]; then echo active;'
                t' elif find_manifest {fact.name}; [ -e "$manifest" ] || systemctl cat {fact.name}.service >/dev/null;'
                t" then echo inactive; else echo absent; fi"
            )
            for fact in facts
        )

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, UnitStatus]:
        return {
            fact: UnitStatus(
                state != "absent", "active" if state == "active" else "inactive", "dead", "", False, "", ""
            )
            for fact, state in zip(facts, output.decode().split(), strict=True)
        }


class _FileContent(CommandFact[bytes]):
    """The base of facts whose command calls FUNCTIONS and prints a file in base64. Empty if there is no such file."""

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        return FUNCTIONS + super().script(facts)

    def value(self, output: bytes) -> bytes:
        return base64.b64decode(output)


@dataclass(frozen=True, slots=True)
class ClusterKey(_FileContent):
    """The key file that has `path` in kbootstrap's layout."""

    path: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"cluster_key {self.path} | base64")


@dataclass(frozen=True, slots=True)
class ApiserverFile(_FileContent):
    """The file that a flag of the host's apiserver names."""

    flag: str

    @property
    def command(self) -> Script:
        return sh(t'base64 <"$(apiserver_file {self.flag})"')


@dataclass(frozen=True)
class KubeadmLayout(Layout):
    """A cluster that kubeadm manages."""

    tool: str = "kubeadm"
    etcdctl: Script = sh(t"""sh -c {quote(FUNCTIONS + sh(t'run_etcdctl "$@"'))} etcdctl""")
    kubectl: Script = sh(t"kubectl --kubeconfig={ADMIN_CONF} --cache-dir=")
    certificates: CertificateFiles = CertificateFiles(tuple(map(str, _CERTIFICATES)))  # noqa: RUF009 - it is frozen
    backup_installer: str = "kbootstrap backup run"
    backup_capabilities: str = "CAP_DAC_OVERRIDE CAP_SYS_PTRACE"
    drain_command: str = "kubectl drain"
    etcd_data: str = ETCD_DATA

    @property
    def etcd_members(self) -> EtcdMembers:
        return EtcdMembers(self.etcdctl)  # etcdctl 3.5 has no option for the local view

    def supports(self, command: str) -> bool:
        return command in _COMMANDS

    def has_daemon(self, unit: str) -> bool:
        return unit in _UNITS or _pod(unit) in STATIC_PODS

    def credentials(self, own: set[PurePosixPath]) -> set[PurePosixPath]:
        """The kubelet renews its own certificates, and an external etcd has other paths."""
        optional = (
            KUBELET_CONF,
            KUBELET_PKI,
            paths.ETCD_CA_CERTIFICATE.parent,
            paths.PKI / "apiserver-etcd-client.crt",
        )
        return {path for path in own if not any(map(path.is_relative_to, optional))}

    def renewal_advice(self, path: PurePosixPath) -> str:
        if path.name in ("ca.crt", "ca.pem", "front-proxy-ca.crt"):
            return f"{self.tool} cannot replace a CA; kbootstrap can, after `kbootstrap adopt`"
        if path == KUBELET_PKI / "kubelet.crt":
            return f"on the host: rm {KUBELET_PKI}/kubelet.crt {KUBELET_PKI}/kubelet.key; systemctl restart kubelet"
        if path.is_relative_to(KUBELET_PKI) or path == KUBELET_CONF:
            return "the kubelet should have renewed it; on the host: journalctl -u kubelet | grep certificate"
        if path.is_relative_to(_KUBESPRAY_ETCD):
            return "run kubespray's cluster.yml with -e force_etcd_cert_refresh=true"
        return (
            "on one control-plane host after another: `kubeadm certs renew all`; then restart its static pods by"
            f" moving their files out of {MANIFESTS} for 30 s"
        )

    def rejoin_advice(self, cluster: Cluster, host: Host) -> str:
        if self.tool != KUBEADM.tool or not host.is_control_plane:
            return (
                f"stop etcd on {host.name}, and move its data away; on another member, `etcdctl member remove` and"
                " `etcdctl member add`; then start it with the settings that this prints"
            )
        phase = "etcd-join" if cluster.kubernetes >= _ETCD_JOIN_PHASE else "control-plane-join etcd"
        return (
            f"on {host.name}: `mv {MANIFESTS}/etcd.yaml /root`, and wait 30 s; copy etcd's data directory, which"
            f" `kubeadm reset phase remove-etcd-member` then empties; `kubeadm join phase {phase} --control-plane"
            f" --node-name={host.name} --apiserver-advertise-address={host.address}`; restart its apiserver"
        )

    def state(self, unit: str) -> Fact[UnitStatus]:
        return DaemonProcess(_pod(unit)) if _pod(unit) in STATIC_PODS else UnitState(unit)

    def stop(self, unit: str) -> Script:
        park = sh(t'if [ -e "$manifest" ]; then mv "$manifest" "$parked"; else {super().stop(unit)}; fi')
        return find_manifest(unit) + park

    def kill(self, unit: str, signal: str = "KILL", *, main_only: bool = False) -> Script:
        processes = find_processes(_pod(unit))
        return sh(t'{FUNCTIONS}for process in $({processes}); do kill -{signal} "${{process#/proc/}}"; done')

    def halt(self, unit: str) -> Script:
        """The kubelet may be restarting the container just now, so its process must stay away for a second."""
        processes = find_processes(_pod(unit))
        return sh(t"""{find_manifest(unit)}[ ! -e "$manifest" ] || mv "$manifest" "$parked"
{super().halt(unit)}
quiet=0 deadline=$(($(date +%s) + {scaled(HALT_SECONDS)}))
while quiet=$((quiet + 1)); [ $quiet -le 2 ]; do
  for process in $({processes} 2>/dev/null); do
    [ "$(date +%s)" -lt $deadline ] || {{ echo '{_pod(unit)} does not stop' >&2; exit 1; }}
    kill -KILL "${{process#/proc/}}" || true
    quiet=0
  done
  [ $quiet = 2 ] || sleep 1
done""")

    def start(self, unit: str) -> Script:
        unpark = sh(t'if [ -e "$parked" ]; then mv "$parked" "$manifest"; fi')
        return sh(t'{find_manifest(unit)}{unpark}\n[ -e "$manifest" ] || {super().start(unit)}')

    def follow_logs(self, units: Sequence[str]) -> tuple[Script, ...]:
        logs = joined((sh(t"/var/log/pods/kube-system_{pod}-*/{pod}/*.log") for pod in map(_pod, units)), " ")
        return (*super().follow_logs(units), sh(t"tail --quiet --lines=0 --follow {logs}"))


KUBEADM = KubeadmLayout()
KUBESPRAY = KubeadmLayout(
    "kubespray", certificates=CertificateFiles((*KUBEADM.certificates.directories, str(_KUBESPRAY_ETCD)))
)
"""kubespray runs kubeadm, and links /etc/kubernetes/pki to its own directory."""
