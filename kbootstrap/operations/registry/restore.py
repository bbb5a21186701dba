"""`registry restore`: restore images from a backup target."""

from dataclasses import dataclass

from kbootstrap.components.etcd.backup import SCRIPT
from kbootstrap.errors import InvalidInput
from kbootstrap.hosts.connect import require_all
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.proposal import Needs, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh

SECONDS = 12 * 3600.0
"""Enough for half a terabyte at 12 MB/s."""


@dataclass(frozen=True, slots=True)
class RestoreImages:
    """Copies the registry's images from a backup target to one host, which replicates them to the others."""

    target: str

    @property
    def request(self) -> Request:
        return Request(Kind.REGISTRY, f"registry restore {self.target}")

    def needs(self, cluster: Cluster) -> Needs:
        names = _candidates(cluster, self.target)
        return Needs(names, optional=names)

    def propose(self, run: Run) -> Proposal[None]:
        hosts = [run.connections[name] for name in _candidates(run.cluster, self.target) if name in run.connections]
        if not hosts:
            require_all(run.unreachable)

        def fetch(_run: Run) -> None:
            hosts[0].run(sh(t"{SCRIPT} fetch-images {self.target}"), timeout=SECONDS).require()

        return Proposal(run, [action("images", f"copy the images from {self.target}", fetch, host=hosts[0].name)])


def _candidates(cluster: Cluster, target: str) -> tuple[str, ...]:
    """Return the hosts that can fetch images from a target. Raises InvalidInput if there are none."""
    targets = cluster.settings.backup.targets
    if target not in targets:
        hint = f"one of {', '.join(targets)}" if targets else "the inventory has none: see `backup.targets`"
        raise InvalidInput(f"{target} is not a backup target", hint=hint)
    if not cluster.settings.registry.backed_up:
        raise InvalidInput(
            "cannot restore images: the inventory does not copy images to backup targets",
            hint="registry: {backup: true}",
        )
    names = tuple(host.name for host in cluster.control_planes if host.is_etcd)
    if not names:
        raise InvalidInput(
            "images cannot be restored: no control-plane host takes backups, as etcd runs on other hosts"
        )
    return names
