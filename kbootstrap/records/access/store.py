"""Reading and writing the records of issued kubeconfigs.

Each record is stored in the API and on every control-plane host; a revoked one also on the machine that revoked it.
Readers merge all copies, and a revoked copy wins. So neither an older etcd backup nor a host that was away can undo
a revocation, and no lock is needed: a kubeconfig can be revoked during an upgrade.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.cluster.manifests import apply_objects
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.control_plane.authorization import ignores_revocations
from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import CommandFailed, KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import CommandFact, Fact, Facts
from kbootstrap.facts.kubernetes.api import ApiList, list_path
from kbootstrap.facts.system.paths import STATE_DIR, PathState
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.kube.requests import ApiRequest, Items
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.records.access.issued import RBAC, RECORD, IssuedKubeconfig, rbac_objects
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.step import write_file
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.log import log_as
from kbootstrap.transport.parallel import on_all
from kbootstrap.transport.timeouts import scale_assignment

DIRECTORY = STATE_DIR / "kubeconfigs"
FIELD_MANAGER = "kbootstrap-access"
KEPT_AFTER_EXPIRY = timedelta(days=7)
"""Far more than clocks differ: a record must outlive its certificate."""
UNCHECKED = ignores_revocations(kube_apiserver.UNIT)


@dataclass(frozen=True, slots=True)
class Binding:
    """The record in a kubeconfig's ClusterRoleBinding, and whether the binding names its subject."""

    record: IssuedKubeconfig
    is_bound: bool


@dataclass(frozen=True, slots=True)
class HostRecords(CommandFact[tuple[IssuedKubeconfig, ...]]):
    """The records on a control-plane host. A damaged one is skipped, and later replaced from another copy."""

    @property
    def command(self) -> Script:
        return sh(t"find {DIRECTORY} -name '*.json' -exec awk 1 {{}} +")

    def value(self, output: bytes) -> tuple[IssuedKubeconfig, ...]:
        return tuple(filter(None, map(IssuedKubeconfig.parse, output.splitlines())))


@dataclass(frozen=True, slots=True)
class Bindings(ApiList[Mapping[str, Binding]]):
    """The bindings of kubeconfigs by ID; None if the API does not respond."""

    subject = "the bindings of kubeconfigs"
    requests = (ApiRequest(f"{list_path(f'{RBAC}/v1', 'ClusterRoleBinding')}?labelSelector={RECORD}"),)

    def from_items(self, listed: Items) -> Mapping[str, Binding]:
        return {
            record.id: Binding(
                record, any(subject.get("name") == record.subject for subject in item.get("subjects") or ())
            )
            for item in listed
            if (record := IssuedKubeconfig.parse(item["metadata"].get("annotations", {}).get(RECORD, "")))
        }


@dataclass(frozen=True, slots=True)
class Records:
    """The merged records of a cluster's kubeconfigs, oldest first, and the copies that they came from."""

    merged: tuple[IssuedKubeconfig, ...]
    on_hosts: Mapping[str, Collection[IssuedKubeconfig]]
    bindings: Mapping[str, Binding] | None
    """None if the API does not respond."""
    api_hosts: tuple[str, ...]
    """The hosts that can reach the API."""
    ca_keys: frozenset[str]
    """The IDs of the keys of all CAs that a host trusts."""
    unchecked: tuple[str, ...] = ()
    """The hosts whose apiserver would accept a revoked `direct` kubeconfig."""
    cached: frozenset[str] = frozenset()
    """The IDs of revoked kubeconfigs that an apiserver may still accept. Only `access list` reads them."""

    def is_bound(self, record: IssuedKubeconfig) -> bool:
        """Whether the API is known to have the kubeconfig's binding, with its subject."""
        binding = (self.bindings or {}).get(record.id)
        return binding is not None and binding.is_bound

    def state(self, record: IssuedKubeconfig) -> str:
        """Return `valid`, `revoked`, `revoking` (but still working), `ended` (by a new CA) or `unbound`."""
        works = self.is_bound(record) or record.id in self.cached or (record.direct and self.unchecked)
        if record.revoked and not works:
            return "revoked"
        if record.ca_key not in self.ca_keys:
            return "ended"
        if record.revoked:
            return "revoking"
        return "unbound" if record.revocable and self.bindings is not None and not self.is_bound(record) else "valid"

    def unexpired(self) -> list[IssuedKubeconfig]:
        now = datetime.now(UTC)
        return [record for record in self.merged if not record.is_expired(now)]


_BUNDLE = PathState(CA_CERTIFICATE)
RECORD_FACTS: tuple[Fact[Any], ...] = (HostRecords(), Bindings(), _BUNDLE, UNCHECKED)
"""What `read_records` reads from each control-plane host."""


def read_records(
    cluster: Cluster, connections: Mapping[str, Connection], known: Mapping[str, Facts] | None = None
) -> Records:
    """Read all copies of the records, through the control-plane hosts among `connections` that respond."""
    hosts = {host.name: connections[host.name] for host in cluster.control_planes if host.name in connections}
    host_facts = gather_facts_over(cluster, hosts, lambda _host: RECORD_FACTS, known=known).seen
    ca_keys: set[str] = set()
    for facts in host_facts.values():
        with suppress(ValueError):  # damaged on this host
            ca_keys.update(key_ids(facts[_BUNDLE].content))
    installed = (name for name, facts in host_facts.items() if facts[_BUNDLE].exists or facts[HostRecords()])
    on_hosts = {name: host_facts[name][HostRecords()] for name in installed}
    api_hosts = tuple(name for name, facts in host_facts.items() if facts[Bindings()] is not None)
    bindings = host_facts[api_hosts[0]][Bindings()] if api_hosts else None
    copies = [
        *(binding.record for binding in (bindings or {}).values()),
        *(record for record in _local_records(cluster) if record.ca_key in ca_keys),  # clusters may share a name
        *(record for records in on_hosts.values() for record in records),
    ]
    by_id = {record.id: record for record in sorted(copies, key=lambda record: record.revoked)}
    merged = tuple(sorted(by_id.values(), key=lambda record: (record.issued, record.id)))
    unchecked = tuple(name for name, facts in host_facts.items() if facts[UNCHECKED])
    return Records(merged, on_hosts, bindings, api_hosts, frozenset(ca_keys), unchecked)


def valid_kubeconfigs(cluster: Cluster, connections: Mapping[str, Connection]) -> list[IssuedKubeconfig]:
    """Return the issued kubeconfigs that have not expired, been revoked or lost their CA."""
    stored = read_records(cluster, connections)
    return [record for record in stored.unexpired() if stored.state(record) == "valid"]


def write_bindings(connections: Mapping[str, Connection], stored: Records, records: Sequence[IssuedKubeconfig]) -> None:
    """Store records in the API, which grants or revokes their permissions. Raises KbootstrapError."""
    objects = [item for record in records for item in rbac_objects(record)]
    _change_api(connections, stored, apply_objects(objects, FIELD_MANAGER))


def write_to_hosts(
    connections: Mapping[str, Connection], stored: Records, records: Sequence[IssuedKubeconfig]
) -> list[str]:
    """Store records on the hosts that lack them, and delete long-expired ones. Return the hosts that succeeded."""
    expired = [sh(t"rm -f {DIRECTORY}/{record.id}.*") for record in _long_expired(stored)]

    def store(name: str, present: Collection[IssuedKubeconfig]) -> bool:
        files = {DIRECTORY / _file_name(record): record.to_json() for record in records if record not in present}
        lines = [
            sh(t"{write_file(path, text.encode(), 0o600, 'root', 'root')}\nsync {path} {DIRECTORY}")
            for path, text in files.items()
        ]
        if not lines and not expired:
            return True
        try:
            with log_as("store the records of kubeconfigs"):
                return connections[name].run_script(joined((sh(t"set -e"), *lines, *expired))).ok
        except KbootstrapError:
            return False

    return [name for name, is_stored in on_all(stored.on_hosts, store).items() if is_stored]


def write_locally(cluster: Cluster, records: Iterable[IssuedKubeconfig]) -> None:
    """Store revoked records on this machine, if possible, for a restore after the loss of all control-plane hosts."""
    with suppress(OSError, RuntimeError):  # the latter if the home directory is unknown
        for record in records:
            _local_directory(cluster).mkdir(parents=True, exist_ok=True)
            (_local_directory(cluster) / _file_name(record)).write_text(record.to_json(), encoding="utf-8")


def sync_records(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    emit: Sink,
    *,
    restored: bool = False,
    known: Mapping[str, Facts] | None = None,
) -> None:
    """Revoke the kubeconfigs that are still bound, and bring all copies of the records up to date. Only warns.

    A missing binding is created only if it was deferred or etcd was just `restored`: otherwise somebody deleted it.
    """
    stored = read_records(cluster, connections, known)
    records = stored.unexpired()
    write_to_hosts(connections, stored, records)
    revived = [record for record in records if record.revoked and stored.is_bound(record)]
    missing = [
        record for record in records if (restored or record.deferred) and record.id not in (stored.bindings or {})
    ]
    if stored.bindings is None:
        if any(record.revoked for record in records):
            emit(Note("revoked kubeconfigs could not be checked: run `kbootstrap access list`", level="warning"))
        return
    try:
        write_bindings(connections, stored, [*revived, *missing])
        _delete_expired_bindings(connections, stored)
    except KbootstrapError as error:
        reason = error.last_line
        text = f"the permissions of kubeconfigs were not updated; check `kbootstrap access list`: {reason}"
        emit(Note(text, level="warning"))
        return
    if revived:
        emit(Note(f"revoked kubeconfigs that still had permissions: {describe(revived)}"))
    recorded = {record.id for on_host in stored.on_hosts.values() for record in on_host}
    unsure = [record for record in records if stored.state(record) == "valid" and record.id not in recorded]
    if restored and unsure:
        text = f"these kubeconfigs work as in the backup: {describe(unsure)}. No host knows if they were revoked later"
        emit(Note(f"{text}; if so, repeat `kbootstrap access revoke`", level="warning"))


def describe(records: Iterable[IssuedKubeconfig]) -> str:
    """Name kubeconfigs in a message."""
    return ", ".join(f"{record.user} ({record.id})" for record in records)


def _delete_expired_bindings(connections: Mapping[str, Connection], stored: Records) -> None:
    names = [record.object_name for record in _long_expired(stored) if record.id in (stored.bindings or {})]
    if names:
        _change_api(
            connections, stored, [kubectl(sh(t"delete clusterrole,clusterrolebinding --ignore-not-found {names}"))]
        )


def _change_api(connections: Mapping[str, Connection], stored: Records, lines: Iterable[Script]) -> None:
    """Run a script, unless it is empty, on the first host where it succeeds."""
    script = joined(lines)
    failure: KbootstrapError = CommandFailed("the API does not respond")
    if not script:
        return
    for name in stored.api_hosts:
        try:
            with log_as("change the permissions of kubeconfigs"):
                result = connections[name].run_script(
                    sh(t"set -eu\n{scale_assignment(connections[name].scale)}{script}")
                )
            result.require("the API did not accept the change")
        except KbootstrapError as error:
            failure = error
        else:
            return
    raise failure


def _long_expired(stored: Records) -> list[IssuedKubeconfig]:
    limit = datetime.now(UTC) - KEPT_AFTER_EXPIRY
    return [record for record in stored.merged if record.is_expired(limit)]


def _file_name(record: IssuedKubeconfig) -> str:
    """A revoked record has a file of its own, so that a concurrent run cannot overwrite it with an older copy."""
    return f"{record.id}{'.revoked' if record.revoked else ''}.json"


def _local_directory(cluster: Cluster) -> Path:
    return state_dir(cluster.name) / DIRECTORY.name


def _local_records(cluster: Cluster) -> list[IssuedKubeconfig]:
    try:
        texts = [path.read_bytes() for path in _local_directory(cluster).glob("*.json")]
    except OSError, RuntimeError:
        return []
    now = datetime.now(UTC)
    return [record for record in map(IssuedKubeconfig.parse, texts) if record and not record.is_expired(now)]
