"""Access backup targets with rclone on this machine, which works even if every host of the cluster is lost."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from threading import Event
from urllib.parse import quote

from kbootstrap.agent.storage.lines import FORKS, line_directory, parse_forks, volume_directory
from kbootstrap.agent.storage.names import CHANGES
from kbootstrap.agent.storage.silence import Probe, describe_silence
from kbootstrap.backups.archives.sources import RECORDS
from kbootstrap.components.etcd.backup import rclone_config, remote_path
from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import ArtifactError, CommandFailed
from kbootstrap.events import Note, Sink, ignore
from kbootstrap.facts.installed.backups import Location
from kbootstrap.facts.installed.changes import parse_segment
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.backup import Target
from kbootstrap.planning.artifacts import LocalFiles, release_of
from kbootstrap.planning.local_commands import local_binary
from kbootstrap.private import private_dir

LIST_SECONDS = 120.0
COPY_SECONDS = 3600.0
_OPTIONS = ("--contimeout=10s", "--timeout=60s", "--retries=2", "--low-level-retries=2")
_NO_SUCH_DIRECTORY = 3
"""rclone's exit code for a missing directory, and also for a missing bucket."""


SCAN_SECONDS = 10


def rclone_environment() -> dict[str, str]:
    """Return the environment without the variables that could select other accounts than those in the inventory."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "RCLONE_", "RESTIC_"))}


@dataclass(frozen=True, slots=True)
class TargetDirectory:
    """A cluster's directory at a backup target. Methods raise CommandFailed with the end of rclone's error output."""

    name: str
    path: str
    config: Path
    binary: str = "rclone"
    host_keys: Path | None = None
    """The known_hosts file of an SFTP server."""
    append_only: bool = False
    _silent: Event = field(default_factory=Event, compare=False, repr=False)
    """Shared with the target's other directories, whose commands then fail at once."""

    def of_cluster(self, name: str) -> TargetDirectory:
        """Return the directory of another cluster name at the same target."""
        return replace(self, path=f"{self.path.rpartition('/')[0]}/{name}")

    def forks(self) -> Sequence[str]:
        """List the forks that have a directory in the cluster's."""
        result = self._rclone("lsf", "--dirs-only", self._directory(FORKS), timeout=LIST_SECONDS)
        if result.returncode == _NO_SUCH_DIRECTORY:
            return ()
        return parse_forks(self._require_success(result, "cannot be read").splitlines())

    def of_line(self, fork: str) -> TargetDirectory:
        """Return the directory with a line's backups of etcd, from that of the cluster."""
        return replace(self, path=line_directory(self.path, fork))

    def volumes_of(self, fork: str) -> TargetDirectory:
        """Return the directory with a line's backups of volumes, from that of the cluster."""
        return replace(self, path=volume_directory(self.path, fork))

    def location(self) -> Location:
        """Read the sizes and records of the snapshots."""
        records = dict(self.records())  # first: a record is uploaded after its archive
        return Location(self.files("", recursive=False), records)

    def names(self) -> Sequence[str]:
        """List the file names; empty if the directory does not exist."""
        result = self._rclone("lsf", "--files-only", self._directory(), timeout=LIST_SECONDS)
        if result.returncode == _NO_SUCH_DIRECTORY:
            if self._lacks_bucket():
                raise CommandFailed(
                    f"backup target {self.name}: its bucket does not exist",
                    hint="create the bucket, or correct the target in the inventory's `backup.targets`",
                )
            return ()
        return [
            name for name in self._require_success(result, "cannot be read").splitlines() if not name.startswith(".")
        ]

    def fetch(self, name: str, target: Path) -> None:
        """Copy a file to this machine, if it exists."""
        self._download("", {name: target}, f"{name} cannot be read")

    def _download(self, directory: str, files: Mapping[str, Path], failure: str) -> None:
        """Copy files that a listing finds. With `version_at`, rclone finds none at SeaweedFS by its name alone."""
        with private_dir() as here:
            copy = ("copy", "--files-from=-", "--transfers=8", self._directory(directory), str(here))
            self._require_success(self._rclone(*copy, stdin="\n".join(files).encode()), failure)
            for path, destination in files.items():
                if (here / path).exists():
                    shutil.move(here / path, destination)

    def records(self) -> Mapping[str, str]:
        """Read the backups' JSON files, by name."""
        return self._read("", RECORDS)

    def write(self, name: str, content: bytes) -> None:
        """Store a record, `ID.KIND.json`; at an append-only target, under a new name."""
        if self.append_only:
            name = f"{name.removesuffix('.json')}.{time.time_ns() // 1000}.json"
        self._require_success(self._rclone("rcat", f"{self.path}/{name}", stdin=content), f"{name} cannot be written")

    def files(self, directory: str, *, recursive: bool = True) -> dict[str, int]:
        """List the files in a subdirectory by their paths in it, with their sizes; empty if it does not exist."""
        lines = (line.partition(" ") for line in self.rows(directory, f"--recursive={recursive}"))
        return {name: int(size) for size, _, name in lines if size.isdecimal()}

    def rows(self, directory: str, *options: str) -> list[str]:
        """List the files in a subdirectory as `SIZE PATH`, with these options of rclone; empty if it does not exist."""
        command = ("lsf", "--files-only", "--format=sp", "--separator= ", *options, self._directory(directory))
        result = self._rclone(*command, timeout=5 * LIST_SECONDS)
        if result.returncode == _NO_SUCH_DIRECTORY:
            return []
        return self._require_success(result, "cannot be read").splitlines()

    def delete(self, paths: Iterable[str]) -> None:
        """Delete files, by their paths in the directory."""
        if names := "\n".join(paths):
            result = self._rclone("delete", "--files-from=-", self._directory(), stdin=names.encode())
            self._require_success(result, "cannot be pruned")

    def segments(self) -> Mapping[str, int]:
        """List the files of recorded changes, with their sizes."""
        return {path.rpartition("/")[2]: size for path, size in self.files(CHANGES).items()}

    def fetch_segments(self, sizes: Mapping[str, int], directory: Path) -> None:
        """Copy files of recorded changes to a local directory, skipping missing ones."""
        # Both places: the target may have been filled with a copy of a host's directory.
        segments = filter(None, map(parse_segment, sizes))
        files = {path: directory / segment.name for segment in segments for path in (segment.path, segment.name)}
        self._download(CHANGES, files, "its changes cannot be read")

    def concatenate(self, directory: str, pattern: str) -> str:
        """Return the contents of the files in a subdirectory whose names match a glob, with a line break between."""
        return "\n".join(self._read(directory, pattern).values())

    def _read(self, directory: str, pattern: str) -> dict[str, str]:
        with private_dir() as here:
            result = self._rclone(
                "copy", f"--include=/{pattern}", "--transfers=16", self._directory(directory), str(here)
            )
            if result.returncode == _NO_SUCH_DIRECTORY:
                self.names()  # raises if the bucket is missing
                return {}
            self._require_success(result, "cannot be read")
            return {file.name: file.read_text(errors="replace") for file in sorted(here.glob(pattern))}

    def _directory(self, name: str = "") -> str:
        """Return a path with a final slash. Without it, rclone takes SeaweedFS's versioned directories for files."""
        return f"{self.path}/{name}".rstrip("/") + "/"

    def _lacks_bucket(self) -> bool:
        features = self._rclone("backend", "features", f"{self.name}:", timeout=LIST_SECONDS)
        if not json.loads(self._require_success(features, "cannot be read"))["Features"]["BucketBased"]:
            return False
        bucket = self.path.partition(":")[2].strip("/").partition("/")[0]
        return self._rclone("lsf", f"{self.name}:{bucket}", timeout=LIST_SECONDS).returncode == _NO_SUCH_DIRECTORY

    def _rclone(
        self, *arguments: str, stdin: bytes = b"", timeout: float = COPY_SECONDS
    ) -> subprocess.CompletedProcess[bytes]:
        command = [*self._command(), *_OPTIONS, *arguments]
        env = rclone_environment()
        env["RCLONE_INPLACE"] = str(self.append_only)  # not a flag, which rclone before 1.63 would refuse
        return self.watched(command, stdin, env, timeout)

    def _command(self) -> list[str]:
        # As a flag: rclone before 1.54 refuses it, but would ignore it in the configuration.
        keys = [f"--sftp-known-hosts-file={self.host_keys}"] if self.host_keys else []
        return [self.binary, f"--config={self.config}", *keys]

    def watched(
        self, command: Sequence[str], stdin: bytes, env: Mapping[str, str], timeout: float, *, quiet: bool = False
    ) -> subprocess.CompletedProcess[bytes]:
        """Run a program that uses the target through rclone, unless the target falls silent. `quiet` drops stdout."""
        hint = "repair it, or remove it from `backup.targets`; a restore or rehearsal can use another with --from"
        silence, pipe = CommandFailed(describe_silence(self.name), hint=hint), subprocess.PIPE
        if self._silent.is_set():
            raise silence
        with (
            subprocess.Popen(
                command, stdin=pipe, stdout=subprocess.DEVNULL if quiet else pipe, stderr=pipe, env=env
            ) as process,
            ThreadPoolExecutor(1) as pool,
            closing(Probe(self._command(), self.path, rclone_environment())) as probe,
        ):
            try:
                output = pool.submit(process.communicate, stdin, timeout)
                while not wait([output], 1).done:
                    if probe.is_silent():
                        self._silent.set()
                        raise silence
                stdout, stderr = output.result()
            except subprocess.TimeoutExpired:
                raise CommandFailed(f"the backup target {self.name} did not respond within {timeout:.0f} s") from None
            finally:
                process.kill()
        return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)

    def _require_success(self, result: subprocess.CompletedProcess[bytes], what: str) -> str:
        if result.returncode != 0:
            lines = result.stderr.decode(errors="replace").strip().splitlines()
            raise CommandFailed(
                f"backup target {self.name}: {what}", output="\n".join(lines[-3:]), hint=self._hint(result.stderr)
            )
        return result.stdout.decode(errors="replace")

    def _hint(self, errors: bytes) -> str | None:
        if b"unknown flag: --sftp-known" in errors:
            return "rclone before 1.54 cannot check host keys: update it, or remove it so that kbootstrap gets its own"
        if b"knownhosts: key" in errors:
            return f"the server's host key is not in {self.host_keys}: if you trust it, put it there (ssh-keyscan)"
        return None


@contextmanager
def target_sources(
    cluster: Cluster, emit: Sink = ignore, *, pruning: bool = False
) -> Iterator[tuple[TargetDirectory, ...]]:
    """Yield the inventory's backup targets, except directories on hosts. Empty if rclone is unavailable.

    With `pruning`, only those with a prune account, which is then used. Raises InvalidInput if its files are missing.
    """
    settings = cluster.settings.backup
    remote = {name: target for name, target in settings.targets.items() if target.type != "local"}
    needed = ("known_hosts",) if pruning else ("secrets", "known_hosts")
    if pruning:
        remote = {
            name: target.with_account(target.prune_account) for name, target in remote.items() if target.prune_account
        }
    for name in [*remote]:
        if any(cluster.unusable_in("backup", "targets", name, key) for key in needed):
            emit(Note(f"the target {name} is not queried from here, because its files cannot be used", level="warning"))
            del remote[name]
    settings = settings.model_copy(update={"targets": remote})
    rclone = shutil.which("rclone") or ""  # first, so that a recovery does not depend on a download
    if remote and not rclone:
        try:
            rclone = str(local_binary(cluster, release_of(cluster).ref("rclone"), emit))
        except ArtifactError as error:
            emit(Note(f"{error.message}; without rclone, the targets cannot be queried from here", level="warning"))
            remote = {}
    with private_dir() as directory:
        config = directory / "rclone.conf"
        config.touch(mode=0o600)
        keys = {
            name: known_hosts(cluster.name, name, target, emit)
            for name, target in remote.items()
            if target.has_host_key
        }
        files = LocalFiles(cluster, [source.file for target in remote.values() for source in target.secrets.values()])
        config.write_bytes(rclone_config(settings, files, {}) if remote else b"")
        yield tuple(
            TargetDirectory(
                name, remote_path(name, target, cluster.name), config, rclone, keys.get(name), target.append_only
            )
            for name, target in remote.items()
        )


def known_hosts(cluster: str, name: str, target: Target, emit: Sink) -> Path:
    """Return the file with an SFTP target's host keys: the inventory's, else those seen at the first contact.

    The file is empty until the server responds, so that rclone accepts no key. Raises CommandFailed.
    """
    if target.known_hosts:
        return target.known_hosts
    host, port = target.options.get("host", ""), target.options.get("port", "22")
    file = state_dir(cluster) / "known_hosts" / quote(f"{host}_{port}", safe="")
    try:
        if file.is_file() and file.stat().st_size:
            return file
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(keys := _scan(host, port))
    except OSError as error:
        raise CommandFailed(
            f"the host key of the backup target {name} cannot be recorded: {error}",
            hint="set the target's `known_hosts` in the inventory",
        ) from error
    if keys:
        message = f"first contact with the target {name}: its host key is now trusted, and recorded in {file}"
        emit(Note(message, level="warning"))
    return file


def _scan(host: str, port: str) -> bytes:
    command = ["ssh-keyscan", "-T", str(SCAN_SECONDS), "-p", port, "--", host]
    with suppress(subprocess.TimeoutExpired):
        return subprocess.run(command, capture_output=True, timeout=3 * SCAN_SECONDS, check=False).stdout
    return b""
