"""What a restore does differently on kbootstrap's own cluster and on another tool's."""

from collections.abc import Collection, Mapping
from typing import Protocol

from kbootstrap.backups.archives.archive import Archive
from kbootstrap.engine.playbook import Playbook
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.hosts.connected import Hosts
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.operations.restore.earlier import Earlier
from kbootstrap.operations.restore.foreign import ForeignInstallation
from kbootstrap.operations.restore.own import OwnInstallation
from kbootstrap.operations.restore.steps import PhaseSteps
from kbootstrap.operations.runner.proposal import Stage
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.ca import Pki
from kbootstrap.planning.component import ExtraSteps
from kbootstrap.planning.planner import PlanContext
from kbootstrap.shell import Script


class Installation(Protocol):
    """How a cluster's control plane is read, replaced and started. `facts` are always those that `gather` returns."""

    @property
    def phases(self) -> Mapping[str, PhaseSteps]:
        """The steps of the playbooks `restore` and `restore-undo` besides their components, by phase."""
        ...

    def gather(
        self, run: Run, *, preflight: bool = True, goes_back: bool = False, version: str = ""
    ) -> tuple[Run, dict[str, Facts]]:
        """Read the hosts, and let the run keep their versions or switch to `version`. Raises PreflightFailed.

        A run that `goes_back` to older data may bring the network settings of that time, so they only cause a warning.
        """
        ...

    def current_keys(self, run: Run, facts: Mapping[str, Facts]) -> Pki | None:
        """Return the hosts' keys, if a plan needs them. Raises PreflightFailed if they are missing."""
        ...

    def restored_keys(self, run: Run, facts: Mapping[str, Facts], archive: Archive, *, force: bool) -> Pki:
        """Return the keys with which the cluster will read a backup. Raises PreflightFailed."""
        ...

    def is_bare(self, run: Run) -> bool:
        """Whether the restore sets up the hosts, and has no data to move aside."""
        ...

    def reinstalled(self, hosts: Hosts, names: Collection[str]) -> list[str]:
        """Return those of `names` that are reachable, but that a recovery cannot make members again."""
        ...

    def intact_members(self, run: Run, earlier: Earlier) -> frozenset[str] | None:
        """Return the hosts that had data before a restore, if an undo needs that of each; otherwise None."""
        ...

    def data_space(self, cluster: Cluster, host: Host, facts: Facts) -> DiskSpace:
        """Return the fact with the free space where a host's member will have its data."""
        ...

    def serves(self, led: int, members: int) -> bool:
        """Whether etcd has a quorum, if `led` of its `members` report a leader."""
        ...

    def plan(
        self, run: Run, facts: Mapping[str, Facts], playbook: Playbook, pki: Pki | None, steps: ExtraSteps
    ) -> PlanContext:
        """Plan a playbook with the `steps` of its phases."""
        ...

    def take_defaults(self, run: Run, facts: Mapping[str, Facts], archive: Archive) -> list[Stage]:
        """Return the stages that give the hosts the defaults of the cluster in a backup."""
        ...

    def start(self, run: Run, facts: Mapping[str, Facts], without: Collection[str], end: Script) -> list[Stage]:
        """Return the stages that start everything, delete the Nodes in `without`, and run `end` on all hosts."""
        ...


def installation_of(cluster: Cluster) -> Installation:
    """Return the implementation for the tool that manages the cluster."""
    return ForeignInstallation() if layout_of(cluster).tool else OwnInstallation()
