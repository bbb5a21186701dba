"""The control plane of a cluster that another tool manages: its versions, and what would stop a restore."""

import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd import etcd_tools
from kbootstrap.components.etcd.member_setup import ETCD_CONFIG
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.daemon_config import ConfiguredDaemon, DaemonConfig
from kbootstrap.layouts.kubeadm import MANIFESTS, STATIC_PODS
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.versions import Version
from kbootstrap.pki.certificate import parse_certificates

BUMPS_REVISION = Version(3, 5, 10)
"""The first etcdutl with --bump-revision. Its data directories suit every etcd 3.5."""

APISERVER = ConfiguredDaemon("kube-apiserver")
ENCRYPTION_FLAG = "encryption-provider-config"
_CREDENTIAL = re.compile(rf".*(ca|cert|key)-?file|.*-client-(certificate|key)|{ENCRYPTION_FLAG}")
_TOOL_VERSION = PathState(etcd_tools.FALLBACK.current)
BACKED_UP_FILES = "`keys.tar` in a backup has the host's files (`kbootstrap manual kubeadm`)"


def _daemons(host: Host) -> list[ConfiguredDaemon]:
    return [
        ConfiguredDaemon(name) for name in STATIC_PODS if (host.is_etcd if name == "etcd" else host.is_control_plane)
    ]


def credentials_of(config: DaemonConfig | None) -> list[PathState]:
    """Return a daemon's keys and certificates, except those in /run: an adopted member copies them at its start."""
    files = (path for flag, path in config.paths.items() if _CREDENTIAL.fullmatch(flag)) if config else ()
    return [PathState(path) for path in dict.fromkeys(files) if not path.is_relative_to("/run")]


def restore_obstacles(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Yield what would keep a host's daemons from starting on restored data."""

    def problem(message: str, hint: str | None) -> Problem:
        return Problem.of(host.name, "control-plane-broken", message, hint)

    configs = {daemon.name: facts[daemon] for daemon in _daemons(host)}
    if missing := [name for name, config in configs.items() if config is None]:
        hint = (
            f"put the manifest back: {BACKED_UP_FILES}. If the host was reinstalled or reset, add --without {host.name}"
        )
        yield problem(f"{', '.join(missing)}: there is no valid manifest in {MANIFESTS}, and no unit", hint)
    for copy in (copy for config in configs.values() if config for copy in config.copies):
        yield problem(f"{copy} would keep its static pod running", f"move it out of {MANIFESTS}")
    for file in (file for file in credential_facts(host, facts) if file in facts):
        expiry = max((certificate.not_after for certificate in parse_certificates(facts[file].content)), default=None)
        if not facts[file].content.strip():
            yield problem(f"{file.path} is missing or empty", f"put it back: {BACKED_UP_FILES}")
        elif expiry and expiry < datetime.now(UTC):
            yield problem(f"{file.path} expired on {expiry:%Y-%m-%d}", layout_of(cluster).renewal_advice(file.path))
    if member := configs.get("etcd"):
        yield from (problem(*finding) for finding in _member_problems(cluster, member, facts))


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
    config, status = facts[ETCD_CONFIG], facts.get(layout_of(cluster).etcd_status, None)
    known = (config and config.version) or (status and status.version)
    text = known or cluster.settings.artifacts.versions.get("etcd") or facts[_TOOL_VERSION].target
    return Version.parse(str(text)) if text else None


def daemon_versions(cluster: Cluster, facts: Facts) -> dict[str, Version]:
    """Return the versions of Kubernetes and etcd with which a host is restored."""
    versions = {}
    if apiserver := facts.get(APISERVER, None):
        versions["kubernetes"] = Version.parse(apiserver.version) if apiserver.version else cluster.kubernetes
    if ETCD_CONFIG in facts and (version := _etcd_version(cluster, facts)):
        versions["etcd"] = max(version, BUMPS_REVISION)
    return versions


def daemon_facts(host: Host) -> list[Fact[Any]]:
    """Return the facts about a host's daemons. `credential_facts` depends on them."""
    return [*_daemons(host), _TOOL_VERSION]


def credential_facts(host: Host, facts: Facts) -> list[PathState]:
    """Return the files of all keys and certificates of a host's daemons."""
    return [*dict.fromkeys(file for daemon in _daemons(host) for file in credentials_of(facts.get(daemon, None)))]


def with_running_versions(cluster: Cluster) -> Cluster:
    """Return another tool's cluster with the versions of the daemons on its reachable hosts, which a restore keeps."""
    hosts = [host for host in cluster.hosts if _daemons(host)]
    with connect_reachable(cluster, hosts, strict=False) as (connections, _):
        status = layout_of(cluster).etcd_status
        host_facts = gather_facts_over(cluster, connections, lambda host: (*daemon_facts(host), status)).seen
    return replace(cluster, kept_versions={name: daemon_versions(cluster, facts) for name, facts in host_facts.items()})
