"""Install the backup script on the etcd hosts of a cluster that another tool manages, and nothing else."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from kbootstrap.components.binaries import backup_binaries
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.backup import backup
from kbootstrap.components.control_plane.etcd_tools import FALLBACK, etcd_tools
from kbootstrap.components.host.packages import backup_packages
from kbootstrap.distros.catalogue import distro_of
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.engine.plan import make_plan, needed_facts
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.errors import Advice, CheckFailed
from kbootstrap.events import Sink, ignore
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.create import create_pki
from kbootstrap.steps.package import Packages
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.backups.hosts import backup_needs, reachable_members
from kbootstrap.workflows.converge.apply import playbook_stage
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.operation.proposal import Proposal
from kbootstrap.workflows.operation.request import Needs, Request
from kbootstrap.workflows.operation.run import Run
from kbootstrap.workflows.planning import artifacts
from kbootstrap.workflows.planning.binaries import choose_binaries, files_of
from kbootstrap.workflows.planning.installed import InstalledArtifacts
from kbootstrap.workflows.planning.planner import PlanContext

PHASE = "backup-tools"
PLAYBOOK = Playbook(name="backup", phases=(Phase(phase=PHASE, hosts="etcd", components=("backup",)),))


@dataclass(frozen=True, slots=True)
class InstallBackups:
    """Brings the backup script and its timer up to date on the reachable etcd hosts."""

    request: Request

    def needs(self, cluster: Cluster) -> Needs:
        return backup_needs(cluster, cluster.etcd_members, lock=True)

    def propose(self, run: Run) -> Proposal:
        members = reachable_members(run.cluster, run.connections, run.unreachable, ignore)
        return Proposal([playbook_stage(run, run.cluster, _plan(run.cluster, members, run.emit))])


def _plan(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink) -> PlanContext:
    wanted = (Identity(), InstalledPackages(), layout_of(cluster).etcd_status)
    facts = on_all(connections, lambda _name, host: read_facts(host, wanted))
    distros = {name: distro_of(seen[Identity()]) for name, seen in facts.items()}
    packages = {name: distros[name].package_names(backup_packages(cluster, cluster.host(name))) for name in facts}
    missing = {name: [one for one in packages[name] if one not in facts[name][InstalledPackages()]] for name in facts}
    release, now = artifacts.release_of(cluster), datetime.now(UTC)
    files = files_of(backup_binaries(cluster), release) | FALLBACK.files(_etcd_version(cluster, facts))
    architectures = {name: artifacts.architecture_of(name, seen[Identity()].arch) for name, seen in facts.items()}
    installed = InstalledArtifacts(cluster, connections, architectures, emit)
    fetched = artifacts.ClusterArtifacts(
        release=release,
        artifacts=choose_binaries(installed, dict.fromkeys(facts, files)),
        packages=artifacts.fetch_host_packages(cluster, facts, connections, missing, emit),
        files=artifacts.read_inventory_files(cluster),
    )
    unused_pki, proxy = create_pki(cluster.name, now, 1), artifacts.cluster_proxy(cluster)
    contexts, steps = {}, {}
    for name, seen in facts.items():
        binaries = fetched.artifacts[name]
        ctx = HostContext(cluster, cluster.host(name), seen, release, binaries, unused_pki, now, files=fetched.files)
        tools = Packages(packages[name], fetched.packages.get(name), {}, proxy.environment if proxy else {}, ctx.distro)
        contexts[name], steps[name] = ctx, {PHASE: [*etcd_tools(ctx), tools, *backup(ctx)]}
    found = on_all(connections, lambda name, host: read_facts(host, needed_facts(steps[name])))
    return PlanContext(contexts, make_plan(PLAYBOOK, steps, found), fetched)


def _etcd_version(cluster: Cluster, facts: Mapping[str, Facts]) -> str:
    """Return the version of a running member. Raises CheckFailed if there is none."""
    members = (seen[layout_of(cluster).etcd_status] for seen in facts.values())
    if (member := next(filter(None, members), None)) is None:
        raise CheckFailed("no etcd member responds; nothing was changed", hint=Advice("{} shows why", "status"))
    return member.version
