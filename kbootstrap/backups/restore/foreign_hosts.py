"""Read and check the hosts of another tool's cluster before its data is replaced.

Such a restore repairs no configuration, so whatever would keep the daemons from starting must be found first.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.backups.archives.backup_keys import BACKUP
from kbootstrap.backups.restore.steps import STAGE
from kbootstrap.backups.restore.validation import HAS_WAL, SPACES, STATUS
from kbootstrap.components.control_plane import etcd, etcd_tools
from kbootstrap.errors import Advice, PreflightFailed, Problem
from kbootstrap.events import Note
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import PathState
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.daemon_config import ConfiguredDaemon, DaemonConfig
from kbootstrap.layouts.kubeadm import MANIFESTS, STATIC_PODS
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.versions import Version
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.certificate import parse_certificates
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.rotation import exclusive_keys, parse_valid
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.etcd import HAS_DATA
from kbootstrap.workflows.hosts.member_setup import ETCD_CONFIG
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.operation.run import Run
from kbootstrap.workflows.planning.planner import InitialFacts, gather_initial_facts

BUMPS_REVISION = Version(3, 5, 10)
"""The first etcdutl with --bump-revision. Its data directories suit every etcd 3.5."""

_APISERVER = ConfiguredDaemon("kube-apiserver")
_ENCRYPTION = "encryption-provider-config"
_CREDENTIAL = re.compile(rf".*(ca|cert|key)-?file|.*-client-(certificate|key)|{_ENCRYPTION}")
_TOOL_VERSION = PathState(etcd_tools.FALLBACK.current)
_BARE_HOSTS = "to restore onto bare hosts, as a kbootstrap cluster, remove `cluster.managed_by`"
_FILES = "`keys.tar` in a backup has the host's files (`kbootstrap manual kubeadm`)"


def gather_foreign(run: Run) -> dict[str, InitialFacts]:
    """Read the hosts' facts, and give the run the versions of their daemons. Raises PreflightFailed."""
    cluster = run.cluster
    more: dict[str, list[Fact[Any]]] = {
        name: [*_daemons(cluster.host(name)), _TOOL_VERSION] for name in run.connections
    }
    gathered = gather_initial_facts(cluster, run.connections, more)
    seen = on_all(run.connections, lambda name, host: _read_files(cluster, name, host, gathered[name].facts))
    if problems := [one for name, facts in seen.items() for one in _problems(cluster, cluster.host(name), facts)]:
        is_bare = not any(facts.get(_APISERVER, None) for facts in seen.values())
        message = f"the control plane of {layout_of(cluster).tool} would not start again; nothing was changed"
        raise PreflightFailed(message, problems, hint=_BARE_HOSTS if is_bare else None, code="control-plane-broken")
    run.cluster = replace(cluster, kept_versions={name: _versions(cluster, facts) for name, facts in seen.items()})
    return {name: replace(initial, facts=seen[name]) for name, initial in gathered.items()}


def reinstalled_hosts(cluster: Cluster, connections: Mapping[str, Connection], names: Collection[str]) -> list[str]:
    """Return those of `names` that have neither the daemons of their roles nor data. Only their tool can add them."""
    hosts = {name: connections[name] for name in names if name in connections and not layout_of(cluster).converges}
    wanted: tuple[Fact[Any], ...] = (ETCD_CONFIG, _APISERVER, HAS_DATA)
    seen = on_all(hosts, lambda _name, host: read_facts(host, wanted))
    return [name for name, facts in seen.items() if not any(facts[one] for one in wanted)]


def _daemons(host: Host) -> list[ConfiguredDaemon]:
    return [ConfiguredDaemon(one) for one in STATIC_PODS if (host.is_etcd if one == "etcd" else host.is_control_plane)]


def _credentials(config: DaemonConfig | None) -> list[PathState]:
    """Return a daemon's keys and certificates, except those in /run: an adopted member copies them at its start."""
    files = (path for flag, path in config.paths.items() if _CREDENTIAL.fullmatch(flag)) if config else ()
    return [PathState(path) for path in dict.fromkeys(files) if not path.is_relative_to("/run")]


def _read_files(cluster: Cluster, name: str, connection: Connection, facts: Facts) -> Facts:
    """Add the daemons' credentials to a host's facts, and its member's state under the facts of kbootstrap's layout."""
    files = [file for daemon in _daemons(cluster.host(name)) for file in _credentials(facts[daemon])]
    member: dict[Fact[Any], Fact[Any]] = {}
    if (config := facts.get(ETCD_CONFIG, None)) and (data := config.data_directory):
        member = {STATUS: layout_of(cluster).etcd_status, HAS_DATA: Succeeds(f"[ -d {data}/member ]")}
        member |= {HAS_WAL: Succeeds(f"[ -d {data}/member/wal ]")}
        member |= {SPACES[etcd.DATA]: DiskSpace(data), SPACES[STAGE]: SPACES[STAGE]}
    found = read_facts(connection, (*files, *member.values()))
    return facts.merged(found).merged(Facts({own: found[fact] for own, fact in member.items()}))


def _problems(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    def problem(message: str, hint: str | None) -> Problem:
        return Problem.of(host.name, "control-plane-broken", message, hint)

    configs = {daemon.name: facts[daemon] for daemon in _daemons(host)}
    if missing := [name for name, config in configs.items() if config is None]:
        hint = f"put the manifest back: {_FILES}. If the host was reinstalled or reset, add --without {host.name}"
        yield problem(f"{', '.join(missing)}: there is no valid manifest in {MANIFESTS}, and no unit", hint)
    for copy in (copy for config in configs.values() if config for copy in config.copies):
        yield problem(f"{copy} would keep its static pod running", f"move it out of {MANIFESTS}")
    for file in dict.fromkeys(file for config in configs.values() for file in _credentials(config)):
        expiry = max((one.not_after for one in parse_certificates(facts[file].content)), default=None)
        if not facts[file].content.strip():
            yield problem(f"{file.path} is missing or empty", f"put it back: {_FILES}")
        elif expiry and expiry < datetime.now(UTC):
            yield problem(f"{file.path} expired on {expiry:%Y-%m-%d}", layout_of(cluster).renewal_advice(file.path))
    if member := configs.get("etcd"):
        yield from (problem(*one) for one in _member_problems(cluster, member, facts))


def _member_problems(cluster: Cluster, config: DaemonConfig, facts: Facts) -> Iterator[tuple[str, str]]:
    flags, by_hand = config.flags, Advice("restore it by hand, as {} describes", "backup runbook")
    if not config.data_directory:
        yield "etcd's data is not in one directory of the host, with a plain name", by_hand
    key, urls = config.paths.get("key-file"), flags.get("listen-client-urls", "")
    if str(key) != flags.get("key-file") or f":{etcd.CLIENT_PORT}," not in f"{urls},":
        yield f"etcd's flags do not name port {etcd.CLIENT_PORT}, and a TLS key by its path on the host", by_hand
    if flags.get("force-new-cluster", "false") != "false" and len(cluster.etcd_members) > 1:
        yield "etcd has --force-new-cluster, and would remove the other members at its start", "remove that flag"
    if (version := _etcd_version(cluster, facts)) is None:
        yield "etcd's version is unknown", "set `artifacts: {versions: {etcd: VERSION}}` in the inventory"
    elif version < replace(BUMPS_REVISION, patch=0):
        yield f"etcd {version} is older than {BUMPS_REVISION.series}", by_hand


def _etcd_version(cluster: Cluster, facts: Facts) -> Version | None:
    """Return the member's version; if it does not tell, the inventory's, or the one from the last `backup run`."""
    config, status = facts[ETCD_CONFIG], facts.get(STATUS, None)
    known = (config and config.version) or (status and status.version)
    text = known or cluster.settings.artifacts.versions.get("etcd") or facts[_TOOL_VERSION].target
    return Version.parse(str(text)) if text else None


def _versions(cluster: Cluster, facts: Facts) -> dict[str, Version]:
    versions = {}
    if apiserver := facts.get(_APISERVER, None):
        versions["kubernetes"] = Version.parse(apiserver.version) if apiserver.version else cluster.kubernetes
    if ETCD_CONFIG in facts and (version := _etcd_version(cluster, facts)):
        versions["etcd"] = max(version, BUMPS_REVISION)
    return versions


def reading_keys(run: Run, seen: Mapping[str, Facts], backup: Mapping[PurePosixPath, bytes], *, force: bool) -> Pki:
    """Return temporary keys with which an apiserver reads a backup as the hosts' own will. Raises PreflightFailed."""
    hosts = {host.name: seen[host.name] for host in run.cluster.control_planes}
    known = [path for path in (paths.CA_CERTIFICATE, paths.SERVICE_ACCOUNT_PUBLIC) if path in backup]
    own = [facts[file].content for facts in hosts.values() for file in _credentials(facts[_APISERVER])]
    if known and not force and not any(backup[path].strip() in content for path in known for content in own):
        raise PreflightFailed(
            "the hosts have another CA and service account key than the backup, as after `kubeadm init`;"
            " nothing was changed",
            hint=Advice(
                "{} restores it anyway, and earlier kubeconfigs and tokens stay invalid; ",
                (*run.request.arguments, "--skip-validation"),
            )
            + _BARE_HOSTS,
            code="backup-of-other-cluster",
        )
    pki = create_pki(run.cluster.name, datetime.now(UTC), 1)  # its encryption reads only what is not encrypted
    files = {
        name: facts[PathState(path)].content
        for name, facts in hosts.items()
        if (config := facts[_APISERVER]) and (path := config.paths.get(_ENCRYPTION))
    }
    configs = dict.fromkeys(hosts, pki.encryption) | parse_valid(files)
    older = parse_valid({BACKUP: backup.get(paths.ENCRYPTION_CONFIG, b"")}).get(BACKUP)
    lacking = {name: exclusive_keys(older, [config]) if older else [] for name, config in configs.items()}
    for name, key in ((name, key) for name, keys in lacking.items() for key in keys):
        text = f"its apiserver lacks the backup's encryption key {key}; if Secrets cannot be read, add it: {_FILES}"
        run.emit(Note(text, name, "warning"))
    return replace(pki, encryption=configs[max(lacking, key=lambda name: len(lacking[name]))])
