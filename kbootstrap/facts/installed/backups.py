"""Backups on an etcd host, and its record of the backups at the targets (see components/etcd/backup.py)."""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath

from kbootstrap.agent.backup.config import SEEN
from kbootstrap.agent.files import parse_object
from kbootstrap.agent.storage.moments import Snapshot
from kbootstrap.agent.storage.names import BACKUP_ID, LOCAL, Origin, fork_of, owner_tag
from kbootstrap.agent.storage.recency import NO_QUORUM, latest_first
from kbootstrap.agent.storage.signatures import KeyFile, Verdict, judge, parse_key_file
from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.installed.membership import IDENTITY, Membership
from kbootstrap.facts.installed.signing import PUBLIC_PART
from kbootstrap.facts.system.schedules import longest_pause, parse_runs
from kbootstrap.grouping import grouped
from kbootstrap.model.forks import Fork, Lineage, line_of
from kbootstrap.pki.backup_signing import verify
from kbootstrap.shell import Script, sh

_INDEX = re.compile(rf"(?P<id>{BACKUP_ID.pattern})\.json")
_UPCOMING_RUNS = 10
"""Number of upcoming timer runs used to find the longest interval: enough for a work week and the weekend."""


@dataclass(frozen=True, slots=True)
class BackupCheck:
    """The result of verifying a backup or rehearsing its restore."""

    ok: bool
    at: str
    error: str = ""
    compared: bool = True
    """False for a rehearsal that could not compare the data with the cluster's."""
    volumes_proven: bool = True
    """False for a rehearsal that has not proven every volume that should have a backup."""


@dataclass(frozen=True, slots=True)
class BackupCopy:
    """A copy of a backup at one location. `bytes` is the size of the encrypted file, 0 if it is missing."""

    id: str
    host: str
    created: datetime
    revision: int
    keys: int
    db_bytes: int
    bytes: int
    complete: bool
    """Whether the file has the expected size."""
    verified: BackupCheck | None = None
    rehearsed: BackupCheck | None = None
    cluster_id: str = ""
    cluster_uid: str = ""
    basis: str = ""
    base: bool = False
    """Whether it was taken for changes to be replayed on."""
    problem: str = ""
    """Why its keys may not read its data, or NO_QUORUM."""
    recipients: tuple[str, ...] = ()
    confirmed: bool = False
    """Whether etcd's quorum has confirmed its data, and another clock its date."""
    forks: Lineage = ()
    author: Verdict = Verdict()  # noqa: RUF009 - it is immutable

    @property
    def usable(self) -> bool:
        """Whether the backup copy is complete and has failed no verification. Its digest was checked on writing."""
        return self.complete and (self.verified is None or self.verified.ok) and not self.author.fault

    @property
    def doubt(self) -> str:
        """Why an intact copy may still not restore; empty if there is no such reason."""
        if self.rehearsed is None or self.rehearsed.ok:
            return self.problem
        return f"rehearsal failed: {self.rehearsed.error}"

    def snapshot(self) -> Snapshot:
        """Describe it for the rules of restorable moments and retention."""
        return Snapshot(
            revision=self.revision,
            id=self.id,
            host=self.host,
            made=int(self.created.timestamp()),
            state="damaged" if not self.usable else "doubtful" if self.doubt else "valid",
            is_rehearsed=bool(self.rehearsed and self.rehearsed.ok),
            is_base=self.base,
            origin=Origin(self.cluster_id, owner_tag(self.cluster_uid, fork_of(self.id)), self.basis),
            is_stale=self.problem == NO_QUORUM,
            is_confirmed=self.confirmed,
        )


def by_latest_data(copies: Iterable[BackupCopy], now: datetime) -> list[str]:
    """Return the IDs of backups, the one with the latest data first."""
    return [point.name for point in latest_first((copy.snapshot().point for copy in copies), now.timestamp())]


@dataclass(frozen=True, slots=True)
class LastRun:
    """The result of a host's last backup. `failed_targets` maps target names to errors."""

    at: str
    ok: bool
    id: str
    error: str
    failed_targets: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class BackupListing:
    """The backup copies that a host knows of, by location name, and the state of its systemd backup timer.

    Locations that the host has never seen are omitted.
    """

    locations: Mapping[str, tuple[BackupCopy, ...]] = field(default_factory=dict)
    last_run: LastRun | None = None
    next_run: str = ""
    """The timer's next run, as systemd reports it; empty without a timer."""
    max_interval: timedelta | None = None
    """The longest interval between the timer's upcoming runs; None without a timer."""
    forks: Lineage | None = None
    """The lineage in the host's identity, if it has one."""
    key: KeyFile | None = None
    """The public part of the host's signing key."""
    vanished: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The IDs of the backups that a target has lost lately, by its name."""

    @property
    def fork(self) -> str:
        """The line of the host's own backups. One that was reset may still have those of another."""
        return line_of(self.forks)


@dataclass(frozen=True, slots=True)
class HostBackups(CommandFact[BackupListing]):
    """A host's local backups (in `directory`), each backup target's (under `listings`), last backup and timer state."""

    directory: PurePosixPath
    listings: PurePosixPath
    last: PurePosixPath
    timer: str

    @property
    def command(self) -> Script:
        return sh(t"""\
printf 'next %s\\n' "$(systemctl show --value --property=NextElapseUSecRealtime {self.timer})"
schedule=$(systemctl show --value --property=TimersCalendar {self.timer})
schedule=$(echo "$schedule" | sed -n 's/^{{ OnCalendar=\\(.*\\) ; .*/\\1/p')
[ -z "$schedule" ] || TZ=UTC LC_ALL=C systemd-analyze calendar --iterations={_UPCOMING_RUNS} -- "$schedule"
printf 'last %s\\n' "$(cat {self.last})"
printf 'identity %s\\n' "$(cat {IDENTITY})"
printf 'key %s\\n' "$({PUBLIC_PART})"
show() {{
  cd "$1" || return
  printf 'place %s\\n' "$2"
  grep -HEs '^[{{]' -- *Z-*.json | sed 's/^/record /'
}}
( show {self.directory} {LOCAL}; stat --format='size %s %n' -- *.tar.age )
for dir in {self.listings}/*/; do
  ( show "$dir" "$(basename "$dir")"; sed 's/^/size /' .sizes; sed 's/^/seen /' {SEEN} )
done""")

    def value(self, output: bytes) -> BackupListing:
        locations: dict[str, Location] = {}
        last, next_run, location, identity, key = None, "", Location(), None, None
        text = output.decode(errors="replace")
        for line in text.splitlines():
            word, _, rest = line.partition(" ")
            if word == "next":
                next_run = rest
            elif word == "last":
                last = _parse_last_run(rest)
            elif word == "identity":
                identity = Membership({IDENTITY: rest.encode()}).stored
            elif word == "key":
                key = parse_key_file(rest.encode())
            elif word == "seen":
                location.vanished = tuple(parse_object(rest).get("vanished", ()))
            elif word == "place":
                location = locations.setdefault(rest, Location())
            elif word == "size":
                size, _, name = rest.partition(" ")
                location.sizes[name] = int(size) if size.isdecimal() else 0
            elif word == "record":
                name, _, content = rest.partition(":")
                location.records[name] = content
        pause = longest_pause(parse_runs(text))
        trusted = key.trusted if key else ()
        copies = {name: entry.copies(trusted, is_host=name == LOCAL) for name, entry in locations.items()}
        vanished = {name: entry.vanished for name, entry in locations.items() if entry.vanished}
        return BackupListing(copies, last, next_run, pause, identity.forks if identity else None, key, vanished)


@dataclass(frozen=True, slots=True)
class UnmountedTargets(CommandFact[Mapping[str, str]]):
    """Why directories on the host cannot serve as targets, by name, according to the backup script `program`."""

    program: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(t"{self.program} mounts")

    def value(self, output: bytes) -> Mapping[str, str]:
        return dict(line.partition(" ")[::2] for line in output.decode(errors="replace").splitlines())


@dataclass(slots=True)
class Location:
    """The files at one backup location: their sizes, and the contents of the JSON files."""

    sizes: dict[str, int] = field(default_factory=dict)
    records: dict[str, str] = field(default_factory=dict)
    vanished: tuple[str, ...] = ()

    def verdicts(self, trusted: Collection[str]) -> dict[str, Verdict]:
        """Judge each backup's signature, by ID."""
        listings = {
            match["id"]: text.encode() for name, text in self.records.items() if (match := _INDEX.fullmatch(name))
        }
        return judge(listings, trusted, verify)

    def copies(self, trusted: Collection[str] = (), *, is_host: bool = False) -> tuple[BackupCopy, ...]:
        """Return the backup copies at this location, newest first. Only root writes to a host's directory."""
        checks = grouped(sorted(self.records, reverse=True), lambda name: tuple(name.split(".")[:2]))
        copies = [
            self._copy(backup, checks, verdict._replace(fault="") if is_host else verdict)
            for backup, verdict in self.verdicts(trusted).items()
        ]
        return tuple(sorted((copy for copy in copies if copy), key=lambda copy: (copy.created, copy.id), reverse=True))

    def _latest(self, names: Sequence[str]) -> BackupCheck | None:
        """Return the newest of these records. An append-only target has a file for each check."""
        checks = filter(None, (_parse_record(self.records[name]) for name in names))
        return max(checks, key=lambda check: check.at, default=None)

    def _copy(self, backup: str, checks: Mapping[tuple[str, ...], Sequence[str]], author: Verdict) -> BackupCopy | None:
        data = parse_object(self.records[f"{backup}.json"])
        size = self.sizes.get(f"{backup}.tar.age", 0)
        try:
            return BackupCopy(
                id=backup,
                host=str(data["host"]),
                created=datetime.fromisoformat(str(data["made"])).astimezone(UTC),
                revision=int(data["revision"]),
                keys=int(data["keys"]),
                db_bytes=int(data["db_bytes"]),
                bytes=size,
                complete=size > 0 and size == data["file"]["bytes"],
                verified=self._latest(checks.get((backup, "verified"), ())),
                rehearsed=self._latest(checks.get((backup, "rehearsed"), ())),
                cluster_id=str(data.get("cluster_id", "")),
                cluster_uid=str(data.get("cluster_uid", "")),
                basis=str(data.get("basis", "")),
                base=data.get("base") is True,
                problem=str(data.get("problem", "")),
                recipients=tuple(map(str, data.get("recipients", ()))),
                confirmed=data.get("confirmed") is True,
                forks=tuple(map(Fork.model_validate, data.get("forks", ()))),
                author=author,
            )
        except LookupError, ValueError, TypeError:
            return None  # not written by the backup script, so it cannot be trusted


def _parse_record(text: str) -> BackupCheck | None:
    data = parse_object(text)
    error, compared = str(data.get("error") or ""), data.get("hash_compared") is not False
    volumes_proven = data.get("volumes_proven") is not False
    return (
        BackupCheck(data.get("ok") is True, str(data.get("at", "")), error, compared, volumes_proven) if data else None
    )


def _parse_last_run(text: str) -> LastRun | None:
    data = parse_object(text)
    if not data:
        return None
    failed = {name: str(target["error"]) for name, target in (data.get("targets") or {}).items() if target.get("error")}
    return LastRun(
        str(data.get("at", "")), data.get("ok") is True, str(data.get("id", "")), str(data.get("error") or ""), failed
    )
