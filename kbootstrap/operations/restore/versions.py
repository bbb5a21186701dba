"""The version of Kubernetes that a restore leaves on the hosts. Usually it is the one that they have."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.backups.serving.versions import can_read, require_versions
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.model.policy import skew
from kbootstrap.model.versions import Version
from kbootstrap.model.yaml.edit import text_with_version
from kbootstrap.operations.runner.proposal import Stage
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.pki.ca import Pki
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.component import Scope
from kbootstrap.planning.planner import build_plan
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.versions import VERSIONS, installed_versions
from kbootstrap.records.request import Kind
from kbootstrap.transport.parallel import on_all


def version_for(run: Run, manifest: Manifest) -> str:
    """Return the inventory's version if it is the backup's, which the hosts' version cannot read; otherwise empty."""
    wanted = run.cluster.kubernetes
    if wanted != Version.parse(manifest.kubernetes) or _is_from_upgrade(run, manifest):
        return ""
    facts = on_all(run.connections, lambda _name, host: read_facts(host, (VERSIONS,)))
    installed = min(skew.control_plane_versions(installed_versions(facts)), default=wanted)
    return "" if can_read(installed, wanted) else str(wanted)


def delivery_stage(run: Run, facts: Mapping[str, Facts], pki: Pki) -> Stage:
    """Return the stage that puts the binaries of the run's version on the hosts, while the cluster still serves."""
    playbook = builtin_playbook("downgrade")
    phases = tuple(phase for phase in playbook.phases if phase.phase.startswith("deliver"))
    playbook = playbook.model_copy(update={"phases": phases})
    return playbook_stage(
        run, run.cluster, build_plan(Scope(run.cluster, run.connections, facts, playbook, run.emit, pki=pki))
    )


def with_version(run: Run, text: str) -> Run:
    """Let the run install this version of Kubernetes on all hosts, which ends an unfinished upgrade."""
    version = Version.parse(text)
    cluster = replace(run.cluster, kubernetes=version, inventory=text_with_version(run.cluster.inventory, version))
    upgrades = (operation for operation in run.unfinished if operation.kind == Kind.UPGRADE)
    return replace(run, cluster=cluster, taken_over=(*run.taken_over, *upgrades))


def require_compatible(run: Run, manifest: Manifest) -> None:
    """Raise WrongVersion unless the run's versions can read the backup."""
    if not _is_from_upgrade(run, manifest):
        require_versions(manifest, run.cluster, release_of(run.cluster))


def _is_from_upgrade(run: Run, manifest: Manifest) -> bool:
    """Whether a backup is from an unfinished upgrade. It names its host's versions, but older hosts read it too."""
    upgrades = (operation for operation in run.unfinished if operation.kind == Kind.UPGRADE and operation.since)
    return any(manifest.made >= datetime.fromisoformat(upgrade.since) for upgrade in upgrades)
