"""Access to a backup target, through rclone."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import TypedDict

from kbootstrap.agent.files import content, parse_object, store
from kbootstrap.agent.programs import ProgramError, call, stream
from kbootstrap.agent.storage.mounts import Mount, require_mounted
from kbootstrap.agent.storage.silence import Probe, describe_silence
from kbootstrap.agent.system import Failure, log

_NO_DIRECTORY = 3
"""rclone's exit code."""
_MOUNT_SECONDS, _CHECK_SECONDS = 60, 5
"""How long a directory may take to respond: for a command, and for `status`, which reads other facts with it."""
_HEAD_START_SECONDS = 3
"""How long the inventory's order of the targets outweighs their speed."""
_PROMPT_SECONDS = 10
"""How long a target may take to respond, and still share the others' copy of a volume."""
_REFUSALS = ("Forbidden", "AccessDenied", "SignatureDoesNotMatch", "InvalidAccessKeyId", "unable to authenticate")


class TargetConfig(TypedDict):
    """A target as one job sees it."""

    path: str
    """The job's directory, as `REMOTE:PATH`."""
    rclone: str
    """rclone's configuration file."""
    append_only: bool
    bandwidth: str
    timeout: float
    """For one command, in seconds."""
    server: Sequence[str]
    """The host and port of an SFTP server whose host keys are kept in the file `known_hosts`; else empty."""
    known_hosts: str
    mount: Mount | None
    """Set for a directory on the host. The configuration of an earlier release lacks the key."""


def check_mounts(targets: Mapping[str, TargetConfig], *, records: bool) -> None:
    """Print `TARGET PROBLEM` for each directory on the host that is not mounted. Record the others, if `records`."""
    for name, target in targets.items():
        try:
            if mount := target.get("mount"):
                require_mounted(mount, _CHECK_SECONDS, records=records)
        except Failure as error:
            log(f"{name} {error}")


class Rclone:
    """Runs rclone for one target. `work` is a private directory. Methods raise ProgramError, with the first cause.

    Directories must end with a slash: otherwise rclone asks whether they are files, and some S3 servers say so.
    """

    def __init__(self, config: TargetConfig, work: Path) -> None:
        self._config, self._work = config, work
        self.path, self.is_append_only, self.timeout = config["path"], config["append_only"], config["timeout"]
        self.name = self.path.partition(":")[0]
        self.is_silent = False
        """Once it is, all commands fail at once."""

    @cached_property
    def environment(self) -> Mapping[str, str]:
        """rclone's settings. It gets a copy of its configuration, which it updates, for example with new tokens."""
        self._work.mkdir(parents=True, exist_ok=True)
        copy = self._work / f"rclone-{self.name}.conf"
        copy.write_bytes(Path(self._config["rclone"]).read_bytes())
        self._pin_host_keys()
        return {
            "RCLONE_CONFIG": str(copy),
            "JOURNAL_STREAM": "",  # in a unit, some versions would write their errors in another format
            "INVOCATION_ID": "",
            "RCLONE_CONTIMEOUT": "10s",
            "RCLONE_TIMEOUT": "60s",
            "RCLONE_RETRIES": "2",
            "RCLONE_LOW_LEVEL_RETRIES": "2",
            "RCLONE_BWLIMIT": self._config["bandwidth"],
        }

    def stream(self, *arguments: object, files: Sequence[str] | None = None, **env: str) -> Iterator[bytes]:
        """Yield the output of a command. With `files`, it applies only to those."""
        if files is not None and not files:
            return
        command = ("rclone", *arguments, *(("--files-from", "-") if files else ()))
        listed = "".join(f"{file}\n" for file in files or ()).encode()
        if not self.is_silent:
            self._require_mounted()
        try:
            yield from self.watched(command, listed, env)
        except ProgramError as error:
            raise ProgramError(error.code, error.errors, self._cause(error)) from error

    def watched(
        self, command: Sequence[object], stdin: bytes, env: Mapping[str, str], cwd: str | None = None
    ) -> Iterator[bytes]:
        """Yield the output of a program that uses the target through rclone, unless the target falls silent."""

        def watch() -> None:
            self.is_silent = self.is_silent or probe.is_silent()
            if self.is_silent:
                raise ProgramError(1, describe_silence(self.name))

        with closing(self.probe()) as probe:
            watch()
            yield from stream(command, self.timeout, [stdin], {**self.environment, **env}, cwd, watch)

    def probe(self, *, at_once: bool = False) -> Probe:
        """Return a probe of the target. Raises OSError."""
        return Probe(("rclone",), self.path, {**os.environ, **self.environment}, at_once=at_once)

    def call(self, *arguments: object, files: Sequence[str] | None = None, **env: str) -> str:
        """Return the output of a command as text."""
        return b"".join(self.stream(*arguments, files=files, **env)).decode(errors="replace")

    def write(self, *arguments: object, files: Sequence[str] | None = None) -> None:
        """Run `copy` or `copyto`. At an append-only target, it neither renames nor overwrites.

        There, an interrupted upload leaves a truncated file, on which `copy` fails. A `copyto` must be read back.
        """
        if self.is_append_only:
            existing = ("--immutable", "--size-only") if arguments[0] == "copy" else ("--ignore-existing",)
            self.call(*arguments, *existing, files=files, RCLONE_INPLACE="true")
        else:
            self.call(*arguments, files=files)

    def look_up(self, directory: str, names: Sequence[str]) -> dict[str, int]:
        """Return the sizes of those files that exist. Each is requested by its name, so no listing can omit it."""
        options = ("--no-traverse", "--recursive", "--files-only", "--format", "ps", "--separator", " ")
        rows = (line.rpartition(" ") for line in self.call("lsf", *options, directory, files=names).splitlines())
        return {name: int(size) for name, _, size in rows}

    def lsf(self, directory: str, *options: str) -> list[str] | None:
        """List a directory; None if it does not exist."""
        try:
            return self.call("lsf", *options, f"{directory.rstrip('/')}/").splitlines()
        except ProgramError as error:
            if error.code != _NO_DIRECTORY:
                raise
            return None

    def lacks_bucket(self) -> bool:
        """Whether the target's bucket is known to be missing. rclone reports that like a missing directory."""
        bucket = self.path.partition(":")[2].lstrip("/").partition("/")[0]
        with suppress(ProgramError):
            features = parse_object(self.call("backend", "features", f"{self.name}:")).get("Features", {})
            return bool(features.get("BucketBased")) and self.lsf(f"{self.name}:{bucket}") is None
        return False

    def _require_mounted(self) -> None:
        try:
            if mount := self._config.get("mount"):
                require_mounted(mount, _MOUNT_SECONDS)
        except (Failure, OSError) as error:
            raise ProgramError(1, "", str(error)) from error

    def _pin_host_keys(self) -> None:
        """Record an SFTP server's host keys on first use. rclone then accepts no others."""
        file, keys = Path(self._config["known_hosts"]), ""
        if self._config["server"] and not content(file):
            host, port = self._config["server"]
            with suppress(ProgramError):  # rclone reports the error
                keys = call(("ssh-keyscan", "-T", "10", "-p", port, "--", host), 120)
            file.parent.mkdir(parents=True, exist_ok=True)
            store(file, keys.encode())

    def _cause(self, error: ProgramError) -> str:
        """Return rclone's first error. Later ones are its consequences."""
        first = next((line for line in error.errors.splitlines() if " ERROR " in line), str(error))
        message = re.sub(r"^[0-9/]+ [0-9:]+ (ERROR : )?", "", first)
        message = re.sub(r"\S+\.gz\.age\S*: ", "", message)  # the name of a segment would crowd the cause out
        if any(word in message for word in _REFUSALS):
            return f"the credentials are refused ({message})"
        if "knownhosts: key " in message:
            file = self._config["known_hosts"]
            return f"the server's host key does not match those in {file}; if it was replaced, remove that ({message})"
        return message


def responsive_first(targets: Sequence[Rclone]) -> Iterator[str]:
    """Yield each target's name once it has responded or has proved silent, so that none holds up another."""
    with _probing(targets) as probes:
        waiting, in_order_until = [*targets], time.monotonic() + _HEAD_START_SECONDS
        while waiting:
            for target, probe in [*probes.items()]:
                target.is_silent = probe.is_silent()
                if target.is_silent or probe.has_responded:
                    del probes[target]
            candidates = waiting[:1] if time.monotonic() < in_order_until else waiting
            if due := next((target for target in candidates if target not in probes), None):
                waiting.remove(due)
                yield due.name
            else:
                time.sleep(0.05)


def slow_among(targets: Sequence[Rclone]) -> set[str]:
    """Return the names of the targets that do not respond within a few seconds, if there are several."""
    with _probing(targets) as probes:
        deadline = time.monotonic() + _PROMPT_SECONDS
        while time.monotonic() < deadline and not all(probe.has_responded for probe in probes.values()):
            time.sleep(0.05)
            for probe in probes.values():
                probe.is_silent()
        return {target.name for target, probe in probes.items() if not probe.has_responded}


@contextmanager
def _probing(targets: Sequence[Rclone]) -> Iterator[dict[Rclone, Probe]]:
    """Yield a probe for each target. A single one needs none, since it holds up no other."""
    probes = {}
    with ExitStack() as stack:
        for target in targets if len(targets) > 1 else ():
            with suppress(OSError):  # its first command reports that
                probes[target] = stack.enter_context(closing(target.probe(at_once=True)))
        yield probes
