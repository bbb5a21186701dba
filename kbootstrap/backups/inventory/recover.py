"""Read the copy of the inventory from a host, a backup or a key export, without an inventory."""

import json
import os
import re
import tarfile
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.agent.storage.lines import FORKS
from kbootstrap.agent.storage.names import BACKUP_ID, fork_of
from kbootstrap.backups.archives.age import decrypt
from kbootstrap.backups.archives.archive import INVENTORY, MANIFEST, Archive
from kbootstrap.backups.archives.errors import BackupDamaged, BackupMissing, BackupUnusable
from kbootstrap.backups.archives.export import METADATA
from kbootstrap.backups.inventory.login import log_in
from kbootstrap.components.etcd.backup import DIRECTORY
from kbootstrap.components.host.hosts_file import HOSTS_FILE
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.inventory import INVENTORY_HOSTS, InventoryCopy, StoredInventory
from kbootstrap.facts.system.paths import STATE_DIR, PathState
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster, Ssh
from kbootstrap.model.forks import describe_line
from kbootstrap.model.load import resolve_leniently
from kbootstrap.model.yaml.document import read_document
from kbootstrap.model.yaml.edit_signers import with_signers
from kbootstrap.private import private_dir
from kbootstrap.records.generations import HISTORY, parse_history
from kbootstrap.transport.connection import Connection

_ARCHIVE = re.compile(r"(?P<cluster>.+?)(?:-keys(?=-\w+\.tar))?-(?P<time>\d{8}T\d{6}Z)(?:-[a-z0-9-]+)?\.tar\.age")
"""The file name of a backup, CLUSTER-TIME-HOST, or of a key export, CLUSTER-keys-TIME."""
_EXPORT = re.compile(r".+-keys-\d{8}T\d{6}Z\.tar\.age")
_ARCHIVE_HINT = "pass a backup's ID.tar.age, the directory that has it, or the file from `backup export-keys`"


def from_host(destination: str, ssh: Ssh) -> InventoryCopy:
    """Read the copy on the host `[user@]host[:port]`. Raises Unreachable, InvalidInput, or CommandFailed if none."""
    with log_in(destination, ssh, "write [user@]host[:port], or the path of a backup") as (connection, _):
        return read_copy(connection)


def read_copy(connection: Connection) -> InventoryCopy:
    """Read a host's copy of the inventory. Raises CommandFailed, which says where else to look, if it has none."""
    paths = [PathState(path) for path in (STATE_DIR, INVENTORY_HOSTS, HOSTS_FILE)]
    facts = read_facts(connection, (StoredInventory(), HISTORY, *paths))
    if copy := facts[StoredInventory()]:
        history = parse_history(facts)
        failed = history.pending if history and history.has_failed else ()
        return replace(copy, source=f"{connection.name}:{copy.source}", failed_keys=failed)
    state, holders, hosts_file = (facts[path] for path in paths)
    if not state.exists:
        hint = "kbootstrap has not installed this host, or it was reset: use a control-plane host or a backup"
    elif holders.content:
        hint = f"recover it from one of: {', '.join(holders.content.decode(errors='replace').splitlines())}"
    else:
        block = re.search(r"(?s)# BEGIN kbootstrap\n(.*?)# END", hosts_file.content.decode(errors="replace"))
        others = [f"{address} ({name})" for address, name in re.findall(r"(\S+) (\S+)", block[1] if block else "")]
        hint = (
            f"try another control-plane or etcd host, or a backup (etcd hosts keep them in {DIRECTORY}); "
            "earlier releases stored the inventory only if backups were configured"
        )
        hint += f"\nthe cluster's hosts: {named(others)}" if others else ""
    raise CommandFailed("this host has no copy of the inventory", host=connection.name, hint=hint)


def from_backup(path: Path, identity: Path, emit: Sink) -> InventoryCopy:
    """Read the copy in a backup or key export, or in the newest intact one of a directory. Raises BackupUnusable."""
    is_directory = os.access(path, os.R_OK) and path.is_dir()
    copy = _read_first(_newest_first(path) if is_directory else [path], identity, emit)
    is_named_export = not is_directory and _EXPORT.fullmatch(path.name)
    return copy if is_named_export else replace(copy, content=_without_signers(copy, emit))


def _read_first(files: Sequence[Path], identity: Path, emit: Sink) -> InventoryCopy:
    *newer, oldest = files
    for file in newer:
        try:
            return _read_archive(file, identity)
        except BackupDamaged as error:
            emit(Note(f"{error.message}; trying an older one", level="warning"))
    return _read_archive(oldest, identity)


def cluster_in(archive: Archive) -> Cluster | None:
    """Return the cluster as the inventory in a backup describes it; None if that cannot be read."""
    try:
        return resolve_leniently(read_document(archive.inventory))
    except InvalidInput:
        return None


def _newest_first(directory: Path) -> list[Path]:
    """List the backups and key exports in a directory and its subdirectories, as a target has one for each cluster."""
    places = (f"{top}{line}" for top in ("", "*/") for line in ("", f"{FORKS}/*/"))
    files = (file for place in places for file in directory.glob(f"{place}*.tar.age"))
    matches = {file: match for file in files if (match := _ARCHIVE.fullmatch(file.name))}
    if not matches:
        raise BackupMissing(f"{directory} contains no backup", hint=_ARCHIVE_HINT)
    files_by_time = sorted(matches, key=lambda file: (matches[file]["time"], file), reverse=True)
    backups = [file for file in files_by_time if BACKUP_ID.match(file.name)]
    newest = {matches[file]["cluster"]: file for file in reversed(files_by_time)}
    if len(newest) == 1 and len(lines := {describe_line(fork_of(file.name)): file for file in backups[::-1]}) > 1:
        newest = lines
    if len(newest) > 1:
        raise BackupUnusable(
            f"{directory} contains backups of several clusters",
            output="\n".join(f"{cluster}: {file}" for cluster, file in sorted(newest.items())),
            hint="pass one of these files",
        )
    return files_by_time


def _without_signers(copy: InventoryCopy, emit: Sink) -> bytes:
    """Remove the signers from an archive's inventory: a forged backup would vouch for itself with them."""
    text = copy.content.decode(errors="replace")
    try:
        edited, outcome = with_signers(text, ()), "`backup.signers` is left out"
    except InvalidInput:
        edited, outcome = text, "remove `backup.signers`"
    else:
        if edited == text:
            return copy.content
    warning = f"{outcome}: whoever can write to a target could have made this backup"
    emit(
        Note(f"{warning}. Read the inventory before you use it, and take the signers from the runbook", level="warning")
    )
    return edited.encode()


def _read_archive(file: Path, identity: Path) -> InventoryCopy:
    """Read the inventory in an encrypted archive. age detects damage, so a backup's `ID.json` is not needed."""
    if not os.access(file, os.R_OK) or not file.is_file():
        raise BackupMissing(f"{file} is not a readable file or directory", hint=_ARCHIVE_HINT)
    with private_dir() as directory:
        try:
            decrypt(file, directory / "plain.tar", identity)
            with tarfile.open(directory / "plain.tar", "r:") as archive:
                small = (
                    member for member in archive if member.isfile() and member.name in (INVENTORY, MANIFEST, METADATA)
                )
                members = {member.name: content.read() for member in small if (content := archive.extractfile(member))}
            made = json.loads(members.get(MANIFEST) or members[METADATA])["made"]
            return InventoryCopy(members[INVENTORY], str(file), datetime.fromisoformat(made).astimezone(UTC))
        except BackupDamaged as error:
            raise BackupDamaged(error.message, output=error.output, hint=_ARCHIVE_HINT) from None
        except tarfile.TarError, EOFError, KeyError, TypeError, ValueError:
            raise BackupDamaged(f"{file} is neither a backup nor a key export", hint=_ARCHIVE_HINT) from None
