"""The interface of layouts, and kbootstrap's own layout, in which every daemon is a systemd unit."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.errors import Advice
from kbootstrap.facts.fact import Fact
from kbootstrap.facts.installed.certificates import CertificateFiles
from kbootstrap.facts.installed.etcd import EtcdMembers, EtcdStatus
from kbootstrap.facts.system.units import UnitState, UnitStatus
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import Script, sh


@dataclass(frozen=True)
class Layout:
    """How to query, stop and start a cluster's daemons. A daemon is named by its unit in kbootstrap's own layout."""

    tool: str = ""
    """The other tool that manages the cluster; empty for kbootstrap."""
    etcdctl: Script = sh(t"/usr/local/bin/etcdctl")
    """The command that runs etcdctl against the host's member."""
    kubectl: Script = sh(t"/usr/local/bin/kubectl")
    """The command that runs kubectl as administrator on a control-plane host."""
    certificates: CertificateFiles = CertificateFiles()  # noqa: RUF009 - it is frozen
    backup_installer: str = "kbootstrap up"
    """The command that installs or updates the backup script."""
    backup_capabilities: str = "CAP_DAC_OVERRIDE"
    """What that script needs to read the keys."""
    drain_command: str = "kbootstrap node drain"
    etcd_data: str = ""
    """A shell expression for the data directory of the host's member, if that is not kbootstrap's."""

    @property
    def etcd_status(self) -> EtcdStatus:
        """The fact with the status of the host's etcd member."""
        return EtcdStatus(self.etcdctl)

    @property
    def etcd_members(self) -> EtcdMembers:
        """The fact with the member list; the host's own view of it, if etcdctl can show that."""
        return EtcdMembers(self.etcdctl, local_view=True)

    def supports(self, command: str) -> bool:
        """Whether a command that changes clusters, such as `up`, works on this one, so that advice may name it."""
        return True

    def has_daemon(self, unit: str) -> bool:
        """Whether clusters of this layout can have one of kbootstrap's daemons."""
        return True

    def credentials(self, own: set[PurePosixPath]) -> set[PurePosixPath]:
        """Return those certificates and kubeconfigs of kbootstrap's layout that this one has too."""
        return own

    def renewal_advice(self, path: PurePosixPath) -> str | None:
        """Return how the other tool renews a certificate; None if kbootstrap manages the cluster."""
        return None

    def rejoin_advice(self, cluster: Cluster, host: Host) -> str:
        """Return how a host's etcd member is replaced by one with the others' data, while those have a quorum."""
        return Advice("{}", ("node", "replace", host.name, "--force"))

    def state(self, unit: str) -> Fact[UnitStatus]:
        """Return the fact that tells whether a daemon is running."""
        return UnitState(unit)

    def stop(self, unit: str) -> Script:
        """Return shell code that begins to stop a daemon gracefully, and keeps it stopped."""
        return sh(t"systemctl stop --no-block {unit}")

    def kill(self, unit: str, signal: str = "KILL", *, main_only: bool = False) -> Script:
        """Return shell code that signals the processes of a daemon. If they end, its supervisor restarts it."""
        return sh(t"systemctl kill --signal={signal}{sh(t' --kill-who=main') if main_only else Script()} {unit}")

    def halt(self, unit: str) -> Script:
        """Return shell code that kills a daemon, waits until it has exited, and keeps it stopped."""
        return sh(t"""\
systemctl stop --no-block {unit} 2>/dev/null || true
systemctl kill --signal=KILL {unit} 2>/dev/null || true
systemctl stop {unit} 2>/dev/null || true
if systemctl is-active --quiet {unit}; then echo "{unit} does not stop" >&2; exit 1; fi""")

    def start(self, unit: str) -> Script:
        """Return shell code that starts a daemon without waiting, unless it is running."""
        return sh(t"systemctl start --no-block {unit}")

    def follow_logs(self, units: Sequence[str]) -> tuple[Script, ...]:
        """Return commands that together print the new log lines of the daemons, until they are killed."""
        return (sh(t"journalctl --follow --lines=0 --output=cat {[f'--unit={unit}' for unit in units]}"),)
