"""Read and check the hosts of another tool's cluster before its data is replaced.

Such a restore repairs no configuration, so whatever would keep the daemons from starting must be found first.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.backups.archives.backup_keys import BACKUP
from kbootstrap.backups.serving.versions import REBUILD
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.member_setup import ETCD_CONFIG
from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.events import Note
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import PathState
from kbootstrap.hosts.foreign_daemons import (
    APISERVER,
    BACKED_UP_FILES,
    ENCRYPTION_FLAG,
    credential_facts,
    credentials_of,
    daemon_facts,
    daemon_versions,
    restore_obstacles,
)
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.restore.steps import STAGE
from kbootstrap.operations.restore.validation import HAS_WAL, SPACES, STATUS
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.rotation import exclusive_keys, parse_valid
from kbootstrap.planning.initial_facts import InitialFacts, gather_initial_facts
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


def gather_foreign(run: Run) -> dict[str, InitialFacts]:
    """Read the hosts' facts, and give the run the versions of their daemons. Raises PreflightFailed."""
    cluster = run.cluster
    more: dict[str, list[Fact[Any]]] = {name: daemon_facts(cluster.host(name)) for name in run.connections}
    gathered = gather_initial_facts(cluster, run.connections, more)
    seen = on_all(run.connections, lambda name, host: _read_files(cluster, name, host, gathered[name].facts))
    if problems := [
        one for name, facts in seen.items() for one in restore_obstacles(cluster, cluster.host(name), facts)
    ]:
        is_bare = not any(facts.get(APISERVER, None) for facts in seen.values())
        message = f"the control plane of {layout_of(cluster).tool} would not start again; nothing was changed"
        raise PreflightFailed(
            message, problems, hint=_new_hosts_advice(cluster) if is_bare else None, code="control-plane-broken"
        )
    run.cluster = replace(
        cluster, kept_versions={name: daemon_versions(cluster, facts) for name, facts in seen.items()}
    )
    return {name: replace(initial, facts=seen[name]) for name, initial in gathered.items()}


def _new_hosts_advice(cluster: Cluster) -> str:
    if cluster.kubernetes.series not in load_catalogue().releases:
        return REBUILD
    return f"{REBUILD}; or, to restore onto bare hosts as a kbootstrap cluster, remove `cluster.managed_by`"


def reinstalled_hosts(cluster: Cluster, connections: Mapping[str, Connection], names: Collection[str]) -> list[str]:
    """Return those of `names` that have neither the daemons of their roles nor data. Only their tool can add them."""
    hosts = {name: connections[name] for name in names if name in connections and not layout_of(cluster).converges}
    wanted: tuple[Fact[Any], ...] = (ETCD_CONFIG, APISERVER, HAS_DATA)
    seen = on_all(hosts, lambda _name, host: read_facts(host, wanted))
    return [name for name, facts in seen.items() if not any(facts[one] for one in wanted)]


def _read_files(cluster: Cluster, name: str, connection: Connection, facts: Facts) -> Facts:
    """Add the daemons' credentials to a host's facts, and its member's state under the facts of kbootstrap's layout."""
    files = credential_facts(cluster.host(name), facts)
    member: dict[Fact[Any], Fact[Any]] = {}
    if (config := facts.get(ETCD_CONFIG, None)) and (data := config.data_directory):
        member = {STATUS: layout_of(cluster).etcd_status, HAS_DATA: Succeeds(f"[ -d {data}/member ]")}
        member |= {HAS_WAL: Succeeds(f"[ -d {data}/member/wal ]")}
        member |= {SPACES[etcd.DATA]: DiskSpace(data), SPACES[STAGE]: SPACES[STAGE]}
    found = read_facts(connection, (*files, *member.values()))
    return facts.merged(found).merged(Facts({own: found[fact] for own, fact in member.items()}))


def reading_keys(run: Run, seen: Mapping[str, Facts], backup: Mapping[PurePosixPath, bytes], *, force: bool) -> Pki:
    """Return temporary keys with which an apiserver reads a backup as the hosts' own will. Raises PreflightFailed."""
    hosts = {host.name: seen[host.name] for host in run.cluster.control_planes}
    known = [path for path in (paths.CA_CERTIFICATE, paths.SERVICE_ACCOUNT_PUBLIC) if path in backup]
    own = [facts[file].content for facts in hosts.values() for file in credentials_of(facts[APISERVER])]
    if known and not force and not any(backup[path].strip() in content for path in known for content in own):
        raise PreflightFailed(
            "the hosts have another CA and service account key than the backup, as after `kubeadm init`;"
            " nothing was changed",
            hint=Advice(
                "{} restores it anyway, and earlier kubeconfigs and tokens stay invalid; ",
                (*run.request.arguments, "--skip-validation"),
            )
            + _new_hosts_advice(run.cluster),
            code="backup-of-other-cluster",
        )
    pki = create_pki(run.cluster.name, datetime.now(UTC), 1)  # its encryption reads only what is not encrypted
    files = {
        name: facts[PathState(path)].content
        for name, facts in hosts.items()
        if (config := facts[APISERVER]) and (path := config.paths.get(ENCRYPTION_FLAG))
    }
    configs = dict.fromkeys(hosts, pki.encryption) | parse_valid(files)
    older = parse_valid({BACKUP: backup.get(paths.ENCRYPTION_CONFIG, b"")}).get(BACKUP)
    lacking = {name: exclusive_keys(older, [config]) if older else [] for name, config in configs.items()}
    for name, key in ((name, key) for name, keys in lacking.items() for key in keys):
        text = f"its apiserver lacks the backup's encryption key {key}; if Secrets cannot be read, add it"
        run.emit(Note(f"{text}: {BACKED_UP_FILES}", name, "warning"))
    return replace(pki, encryption=configs[max(lacking, key=lambda name: len(lacking[name]))])
