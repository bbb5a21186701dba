"""`backup export-keys`: export the secrets to store outside the cluster, encrypted for the backup recipients.

It has the cluster's keys, which the backups of some dedicated etcd hosts lack, and the credentials for the targets.
"""

import json
import os
import tarfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

from kbootstrap.artifacts.store.cache import sha256_of
from kbootstrap.backups.archives.age import decrypt
from kbootstrap.backups.archives.archive import read_members, select_keys
from kbootstrap.backups.archives.errors import BackupDamaged, WrongCluster
from kbootstrap.backups.hosts import require_configured
from kbootstrap.errors import Advice, InvalidInput, PreflightFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.pki import gather_pki
from kbootstrap.facts.installed.signing import signers_on
from kbootstrap.hosts.connect import connect_reachable, require_all
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.kubeadm import ClusterKey
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.recover import PKI_PATHS
from kbootstrap.planning.artifacts import read_inventory_files
from kbootstrap.planning.initial_facts import gather_initial_facts
from kbootstrap.private import private_dir
from kbootstrap.records.signers import known_signers
from kbootstrap.steps.sealed import seal
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

KIND = "kbootstrap-keys/v1"
METADATA = "export.json"
INVENTORY = "inventory.yml"
TARGETS = PurePosixPath("targets")
"""Directory of the targets' secrets: `targets/NAME/OPTION`."""


@dataclass(frozen=True, slots=True)
class Export:
    """The encrypted file that `backup export-keys` wrote, and the names of the files inside it."""

    file: Path
    sha256: str
    names: tuple[str, ...]


def export_keys(cluster: Cluster, directory: Path, emit: Sink) -> Export:
    """Read the keys from the control-plane hosts and write one encrypted file that only its owner can read.

    Raises InvalidInput, PreflightFailed if there is no cluster yet, PkiUnusable if its keys are inconsistent.
    """
    require_configured(cluster)
    now = datetime.now(UTC)
    members = _collect_members(cluster, now, emit)
    path = directory / f"{cluster.name}-keys-{now:%Y%m%dT%H%M%SZ}.tar.age"
    _write_private(path, seal(members, cluster.settings.backup.recipients))
    return Export(path, sha256_of(path), tuple(members))


def _collect_members(cluster: Cluster, now: datetime, emit: Sink) -> dict[str, bytes]:
    with connect_reachable(cluster, cluster.control_planes) as (connections, failures):
        if not connections:
            require_all(failures)
        for failure in failures.values():
            emit(Note(f"cannot be queried: {failure.message}", host=failure.host, level="warning"))
        keys = _foreign_keys(connections) if layout_of(cluster).tool else _keys(cluster, connections, now)
    metadata = {"kind": KIND, "cluster": cluster.name, "made": now.isoformat(timespec="seconds")}
    with connect_reachable(cluster, cluster.etcd_members, strict=False) as (members, _):
        signers = sorted(known_signers(cluster) | signers_on(members))
    files = read_inventory_files(cluster)
    return {
        METADATA: json.dumps({**metadata, "signers": signers}).encode(),
        **{str(path).lstrip("/"): content for path, content in keys.items()},
        INVENTORY: cluster.inventory.encode(),
        **{
            str(TARGETS / name / option): files[source.file]
            for name, target in cluster.settings.backup.targets.items()
            for option, source in target.secrets.items()
        },
    }


def _keys(cluster: Cluster, connections: Mapping[str, Connection], now: datetime) -> dict[PurePosixPath, bytes]:
    """Read the cluster's keys. Raises PkiUnusable if an unreachable host may have keys that the others lack."""
    pki = gather_pki(
        cluster, {name: gathered.facts for name, gathered in gather_initial_facts(cluster, connections).items()}, now
    )
    if pki is None:
        raise PreflightFailed(
            "the control-plane hosts have no keys: there is no cluster yet", hint=Advice("{} creates it", "up")
        )
    return {file.path: file.content for file in pki_files(pki)}


def _foreign_keys(connections: Mapping[str, Connection]) -> dict[PurePosixPath, bytes]:
    """Read the keys of a cluster that another tool manages, each from the first host that has it."""
    facts = [ClusterKey(path) for path in PKI_PATHS]
    by_host = on_all(connections, lambda _name, host: read_facts(host, facts))
    return {fact.path: values[fact] for values in reversed(by_host.values()) for fact in facts if values[fact]}


def _write_private(path: Path, content: bytes) -> None:
    """Write a file atomically. At no point can anyone but its owner read it."""
    temporary = path.with_name(f".{path.name}.new")
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with open(temporary, "wb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    except OSError as error:
        with suppress(OSError):
            temporary.unlink()
        raise InvalidInput(f"the key export {path} cannot be written: {error.strerror}") from error


def read_exported_keys(file: Path, identity: Path, cluster: str, *former_names: str) -> dict[PurePosixPath, bytes]:
    """Read the cluster's keys from an export, by path on a host. Raises InvalidInput and BackupUnusable."""
    return select_keys(_read_export(file, identity, (cluster, *former_names)))


def read_exported_signers(file: Path, identity: Path, cluster: str, *former_names: str) -> list[str]:
    """Read the signers of the cluster's backups from an export. Raises InvalidInput and BackupUnusable."""
    return [*json.loads(_read_export(file, identity, (cluster, *former_names))[METADATA]).get("signers", ())]


def _read_export(file: Path, identity: Path, names: Sequence[str]) -> dict[str, bytes]:
    if not (file.is_file() and os.access(file, os.R_OK)):
        raise InvalidInput(f"{file} is not a readable file", hint="name the file that `backup export-keys` wrote")
    with private_dir() as directory:
        plain = directory / "export.tar"
        try:
            decrypt(file, plain, identity)
            members = read_members(plain)
            metadata = json.loads(members[METADATA])
            if metadata["kind"] != KIND:
                raise ValueError(f"the key export has the unknown format {metadata['kind']!r}")
        except (tarfile.TarError, EOFError, LookupError, TypeError, ValueError) as error:
            raise BackupDamaged(
                f"{file} is not a key export: {error}", hint="`backup export-keys` creates one"
            ) from None
    if metadata["cluster"] not in names:
        raise WrongCluster(f"{file} has the keys of the cluster {metadata['cluster']!r}, not of {names[0]!r}")
    return members
