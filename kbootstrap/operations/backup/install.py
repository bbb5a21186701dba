"""Plan for the hosts of a cluster that another tool manages: they get the tools for backups, and nothing else."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import PurePosixPath

from kbootstrap.agent.storage.signatures import KeyFile
from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.backups.hosts import reachable_members
from kbootstrap.backups.serving.etcd import ETCD_BINARIES
from kbootstrap.backups.serving.serve import APISERVER
from kbootstrap.components.binaries import backup_binaries
from kbootstrap.components.context import HostContext
from kbootstrap.components.etcd.backup import SCRIPT, backup
from kbootstrap.components.etcd.backup_sandbox import backup_test
from kbootstrap.components.etcd.etcd_tools import FALLBACK, etcd_tools
from kbootstrap.components.etcd.signing_key import signing_facts, signing_key
from kbootstrap.components.host.packages import backup_packages
from kbootstrap.distros.catalogue import distro_of
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.engine.plan import make_plan, needed_facts
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.selectors import is_selected
from kbootstrap.errors import Advice, CheckFailed
from kbootstrap.events import Note, Sink, ignore
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.python import HAS_PYTHON, NO_PYTHON, PACKAGE, REINSTALL
from kbootstrap.hosts.foreign_daemons import with_running_versions
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.operations.backup.operations import backup_needs
from kbootstrap.operations.runner.proposal import Needs, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import playbook_stage
from kbootstrap.planning import artifacts
from kbootstrap.planning.binaries import choose_binaries, files_of
from kbootstrap.planning.component import ExtraSteps
from kbootstrap.planning.installed import InstalledArtifacts
from kbootstrap.planning.planner import PlanContext
from kbootstrap.records.request import Request
from kbootstrap.shell import sh
from kbootstrap.steps.package import Packages
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_HAS_BACKUPS = Succeeds(sh(t"[ -x {SCRIPT} ]"))
_SIGNING = "openssl"
"""The package that signs backups. On kbootstrap's own hosts, it comes with the basic ones."""
PHASE = "backup-tools"
PLAYBOOK = Playbook(name="backup", phases=(Phase(phase=PHASE, hosts="etcd", components=("backup",)),))


@dataclass(frozen=True, slots=True)
class InstallBackups:
    """Brings the backup script and its timer up to date on the reachable etcd hosts."""

    request: Request

    def needs(self, cluster: Cluster) -> Needs:
        return backup_needs(cluster, cluster.etcd_members, lock=True)

    def propose(self, run: Run) -> Proposal[None]:
        members = reachable_members(run.cluster, run.connections, run.unreachable, ignore)
        return Proposal(run, [playbook_stage(run, run.cluster, _plan(run.cluster, members, run.emit))])


def _plan(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink) -> PlanContext:
    wanted = (Identity(), InstalledPackages(), layout_of(cluster).etcd_status, HAS_PYTHON, _HAS_BACKUPS)
    facts = on_all(
        connections, lambda name, host: read_facts(host, (*wanted, *signing_facts(cluster, cluster.host(name))))
    )
    distros = {name: distro_of(host_facts[Identity()]) for name, host_facts in facts.items()}
    packages = {
        name: distros[name].package_names({_SIGNING, *backup_packages(cluster, cluster.host(name))}) for name in facts
    }
    missing = {
        name: [package for package in packages[name] if package not in facts[name][InstalledPackages()]]
        for name in facts
    }
    release, proxy = artifacts.release_of(cluster), artifacts.cluster_proxy(cluster)
    files = files_of(backup_binaries(cluster), release) | FALLBACK.files(_etcd_version(cluster, facts))
    fetched = replace(
        fetch_tools(cluster, connections, facts, files, emit),
        packages=artifacts.fetch_host_packages(cluster, facts, connections, missing, emit),
        files=artifacts.read_inventory_files(cluster),
    )

    def steps(_phase: Phase, ctx: HostContext) -> list[Step]:
        name, environment = ctx.host.name, proxy.environment if proxy else {}
        if ctx.facts[_HAS_BACKUPS] and not ctx.facts[HAS_PYTHON] and PACKAGE not in missing[name]:
            emit(Note(f"{NO_PYTHON}, so its backups keep their program and settings; {REINSTALL}", name, "warning"))
            return []
        tools = Packages(packages[name], fetched.packages.get(name), {}, environment, ctx.distro)
        # A member that is down would fail the test, and so prevent the backup of the others.
        test = backup_test(ctx) if ctx.facts[layout_of(cluster).etcd_status] else []
        return [*etcd_tools(ctx), tools, *backup(ctx), *test]

    return plan_foreign(cluster, connections, facts, fetched, PLAYBOOK, steps, signing_key(cluster, facts))


def foreign_artifacts(cluster: Cluster, *, asks_hosts: bool) -> tuple[ReleaseSet, list[ArtifactRef]]:
    """Return the versions of another tool's cluster, and what its backups, restores and adoption need.

    Where no host tells a version, the inventory's is used.
    """
    known = with_running_versions(cluster).kept_versions if asks_hosts else {}
    if not any("kubernetes" in versions for versions in known.values()):
        known = {**known, cluster.first_control_plane.name: {"kubernetes": cluster.kubernetes}}
    cluster = replace(cluster, kept_versions=known)
    release = artifacts.release_of(cluster)
    wanted = [*map(release.ref, (*ETCD_BINARIES, APISERVER, "agnhost")), *files_of(backup_binaries(cluster), release)]
    is_adoptable = Version.parse(release.kubernetes).series in load_catalogue().releases
    return release, [*dict.fromkeys((*wanted, *(artifacts.wanted_artifacts(cluster) if is_adoptable else ())))]


def fetch_tools(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    facts: Mapping[str, Facts],
    files: Mapping[ArtifactRef, PurePosixPath],
    emit: Sink,
) -> artifacts.ClusterArtifacts:
    """Fetch those of the binaries in `files` that the etcd hosts lack. Raises ArtifactError."""
    members = {name: host for name, host in connections.items() if cluster.host(name).is_etcd}
    architectures = {name: artifacts.architecture_of(name, facts[name][Identity()].arch) for name in members}
    chosen = choose_binaries(InstalledArtifacts(cluster, members, architectures, emit), dict.fromkeys(members, files))
    return artifacts.ClusterArtifacts(release=artifacts.release_of(cluster), artifacts=chosen, packages={}, files={})


def plan_foreign(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    facts: Mapping[str, Facts],
    fetched: artifacts.ClusterArtifacts,
    playbook: Playbook,
    steps_of: ExtraSteps,
    key: KeyFile | None = None,
) -> PlanContext:
    """Plan a playbook with `steps_of` instead of its components, which would write kbootstrap's keys and units."""
    now = datetime.now(UTC)
    contexts, steps = {}, {}
    for name, host_facts in facts.items():
        host, binaries = cluster.host(name), fetched.artifacts.get(name, {})
        contexts[name] = HostContext(
            cluster, host, host_facts, fetched.release, binaries, None, now, files=fetched.files, signing_key=key
        )
        phases = (phase for phase in playbook.phases if is_selected(phase.hosts, cluster, host))
        steps[name] = {phase.phase: steps_of(phase, contexts[name]) for phase in phases}
    step_facts = on_all(connections, lambda name, host: read_facts(host, needed_facts(steps[name])))
    return PlanContext(contexts, make_plan(playbook, steps, step_facts), fetched)


def _etcd_version(cluster: Cluster, facts: Mapping[str, Facts]) -> str:
    """Return the version of a running member. Raises CheckFailed if there is none."""
    members = (host_facts[layout_of(cluster).etcd_status] for host_facts in facts.values())
    if (member := next(filter(None, members), None)) is None:
        raise CheckFailed("no etcd member responds", hint=Advice("{} shows why", "status"))
    return member.version
