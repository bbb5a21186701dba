"""Keep backups that the cluster's hosts have not made out of the choice of a backup.

Whoever can write to a target also knows the recipients, and so can make a backup that decrypts and has valid digests.
"""

import base64
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from pathlib import Path

from kbootstrap.agent.files import parse_object
from kbootstrap.agent.storage.names import parse_segments
from kbootstrap.agent.storage.signatures import UNSIGNED, Verdict, is_authentic_segment
from kbootstrap.backups.archives.age import decrypt_bytes, read_identities
from kbootstrap.backups.archives.errors import BackupForged, WrongKey
from kbootstrap.backups.archives.moments import Moment
from kbootstrap.backups.archives.sources import LATEST, FetchedBackup, HostDirectory, Source
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.backups import Location
from kbootstrap.grouping import grouped, named
from kbootstrap.transport.parallel import on_all

_HINT = (
    "someone else may have written to the target. If the key is the cluster's, as in its runbook, add it to the"
    f" inventory's `backup.signers`; for backups from before it had one, add `{UNSIGNED}`."
    " `kbootstrap restore ID --skip-validation` restores a backup regardless"
)


@dataclass(frozen=True, slots=True)
class Screened:
    """A source without the backups in `hidden`. Its records were read once, or `error` is why they could not be."""

    source: Source
    read: Mapping[str, str]
    hidden: Collection[str] = ()
    error: KbootstrapError | None = None

    @property
    def name(self) -> str:
        return self.source.name

    def forks(self) -> Sequence[str]:
        return self.source.forks()

    def of_line(self, fork: str) -> Source:
        """Return another line, which is not screened."""
        return self.source.of_line(fork)

    def names(self) -> Sequence[str]:
        """List the files, but no ID.json that has arrived since the check."""
        records = self.records()
        names = (name for name in self.source.names() if name.partition(".")[0] not in self.hidden)
        return [name for name in names if name in records or not name.endswith(".json")]

    def records(self) -> Mapping[str, str]:
        if self.error:
            raise self.error
        return {name: text for name, text in self.read.items() if name.partition(".")[0] not in self.hidden}

    def fetch(self, name: str, target: Path) -> None:
        """Copy a file. A record is the one that was checked, whatever the source has by now."""
        if not name.endswith(".json"):
            self.source.fetch(name, target)
        elif name in self.read:
            target.write_bytes(self.read[name].encode())

    def write(self, name: str, content: bytes) -> None:
        self.source.write(name, content)

    def segments(self) -> Mapping[str, int]:
        return self.source.segments()

    def fetch_segments(self, sizes: Mapping[str, int], directory: Path) -> None:
        self.source.fetch_segments(sizes, directory)


class Authenticator:
    """Judges the backups at some sources by the `trusted` signers.

    Only root writes to a host's directory, so nothing there is refused.
    """

    def __init__(self, sources: Sequence[Source], trusted: Collection[str], identity: Path, emit: Sink) -> None:
        self._trusted, self._identity, self._emit = trusted, identity, emit
        self._hosts = {source.name for source in sources if isinstance(source, HostDirectory)}
        self._sources = on_all({source.name: source for source in sources}, lambda _name, source: _read(source))
        self._verdicts = {
            name: Location(records=dict(source.read)).verdicts(self._trusted) for name, source in self._sources.items()
        }
        self._offered: dict[tuple[str, str], Verdict] = {}
        self._checks_changes, self._prefers_signed = True, False

    def screen(self, wanted: str, moment: Moment | None, *, force: bool) -> list[Source]:
        """Return the sources with only the backups that may be chosen. With `force`, one that is named by ID may.

        Raises BackupForged if that leaves none of those that are wanted.
        """
        refused: dict[tuple[str, str], str] = {}
        verified = self._verified(wanted, moment)
        self._prefers_signed = bool(verified)
        for place, verdicts in self._verdicts.items():
            for backup, verdict in verdicts.items():
                if place in self._hosts or verdict.is_verified or not (verdict.fault or verified):
                    self._offered[place, backup] = verdict
                elif verdict.fault or backup >= max(verified):  # an earlier one is what an earlier release has left
                    refused[place, backup] = verdict.fault or "it is not signed, and a signed one is preferred"
        refused = {copy: fault for copy, fault in refused.items() if wanted in (LATEST, copy[1])}
        is_left = any(wanted in (LATEST, backup) for _, backup in self._offered)
        if force and wanted != LATEST:
            self._checks_changes = False
            if not is_left:
                self._offered |= {(place, backup): self._verdicts[place][backup] for place, backup in refused}
        elif refused and not is_left:
            subject = "no backup passes" if wanted == LATEST else f"{wanted} fails"
            raise BackupForged(
                f"{subject} the check of its signature", output="\n".join(_describe(refused)), hint=_HINT
            )
        for line in _describe({copy: fault for copy, fault in refused.items() if copy not in self._offered}):
            self._emit(Note(f"not used: {line}", level="warning"))
        return [self._screened(source) for source in self._sources.values()]

    def report(self, backup: FetchedBackup) -> None:
        """Warn if the author of the chosen backup is not known."""
        verdict = self._offered.get((backup.where, backup.listing.id), Verdict())
        if verdict.is_verified:
            return
        reason = verdict.fault or "it is not signed"
        if verdict.signer and not self._trusted:
            reason = (
                f"no signer of the cluster is known here. It is signed by {verdict.signer}: if the runbook or another"
                " copy of the inventory has that key, add it to `backup.signers`"
            )
        self._emit(Note(f"{backup.listing.id} is unverified: {reason}", level="warning"))

    def segment_fault(self, base: str, file: Path, place: str) -> str:
        """Say why a segment from a source must not be replayed on a snapshot; empty if it may. Raises WrongKey."""
        if place in self._hosts or not self._checks_changes:
            return ""
        if base not in self._signed:
            return "cannot be checked, as its snapshot is not signed" if self._prefers_signed else ""
        keys, [name] = self._changes_keys, parse_segments([file.name])
        if not keys:
            hint = f"use the private key of {' or '.join(parse_object(self._signed[base])['recipients'])}"
            raise WrongKey(f"{base} was not encrypted for the key in {self._identity}", hint=hint)
        if (decrypted := decrypt_bytes(file.read_bytes(), self._identities)) is None:
            return "cannot be decrypted"
        return "" if is_authentic_segment(keys, name, decrypted) else "was not written by the cluster's hosts"

    def _verified(self, wanted: str, moment: Moment | None) -> list[str]:
        """Return the verified backups that could serve instead of an unsigned one."""

        def precedes(listing: str) -> bool:
            manifest = parse_object(listing)
            if isinstance(moment, datetime):
                return datetime.fromisoformat(manifest["made"]) < moment
            return moment is None or manifest["revision"] <= moment

        return [
            backup
            for place, verdicts in self._verdicts.items()
            for backup, verdict in verdicts.items()
            if verdict.is_verified and wanted in (LATEST, backup)
            if precedes(self._sources[place].read[f"{backup}.json"])
        ]

    def _screened(self, source: Screened) -> Source:
        if source.name in self._hosts:
            return source.source
        hidden = {backup for backup in self._verdicts[source.name] if (source.name, backup) not in self._offered}
        return Screened(source.source, source.read, hidden, source.error)

    @cached_property
    def _signed(self) -> dict[str, str]:
        """The ID.json of each signed backup that is offered, by ID. It has the encrypted key of the changes."""
        signed = (copy for copy, verdict in self._offered.items() if verdict.signer)
        return {backup: self._sources[place].read[f"{backup}.json"] for place, backup in signed}

    @cached_property
    def _identities(self) -> list[object]:
        return read_identities(self._identity)

    @cached_property
    def _changes_keys(self) -> set[bytes]:
        """The keys of all bases: after a rotation, changes are recorded before their first snapshot."""
        keys: set[bytes] = set()
        for listing in self._signed.values():
            with suppress(LookupError, TypeError, ValueError):
                sealed = base64.b64decode(parse_object(listing)["changes_key"])
                keys.update(filter(None, [decrypt_bytes(sealed, self._identities)]))
        return keys


def _read(source: Source) -> Screened:
    try:
        return Screened(source, source.records())
    except KbootstrapError as error:
        return Screened(source, {}, error=error)


def _describe(refused: Mapping[tuple[str, str], str]) -> Iterable[str]:
    for (place, fault), copies in grouped(sorted(refused, reverse=True), lambda one: (one[0], refused[one])).items():
        yield f"{named(backup for _, backup in copies)} at {place}: {fault}"
