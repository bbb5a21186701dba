"""Failed and slow fact batches. Errors must not show the partial output, which may contain private keys."""

import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.cluster.manifests import ManagedObjects
from kbootstrap.errors import CommandFailed, KbootstrapError, Unreachable
from kbootstrap.facts.fact import CommandFact, read_facts
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.facts.system.paths import PathState
from kbootstrap.shell import Script
from kbootstrap.transport.connection import COMMAND_TIMEOUT, CommandNotStarted, Result
from kbootstrap.transport.timeouts import scaled
from tests.support.fakes import FakeConnection
from tests.support.local_host import LocalConnection

EVERYTHING = re.compile(".*", re.DOTALL)
KEY = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----"


@pytest.mark.parametrize("error", [CommandFailed("did not end", output=KEY), Unreachable("was lost", output=KEY)])
def test_a_batch_that_was_cut_short(error: KbootstrapError) -> None:
    host = FakeConnection()
    host.expect(EVERYTHING, error=error)
    with pytest.raises(type(error)) as raised:
        read_facts(host, [PathState(PurePosixPath("/etc/kubernetes/pki/ca.key"))])
    assert raised.value.output is None


def test_the_hanging_fact_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("secrets.token_hex", lambda _: "boundary")
    host = FakeConnection()
    host.expect(EVERYTHING, error=CommandFailed("did not end", output=f"{KEY}\nboundary\nFilesys"))
    with pytest.raises(CommandFailed) as raised:
        read_facts(host, [PathState(PurePosixPath("/etc/kubernetes/pki/ca.key")), DiskSpace(PurePosixPath("/var"))])
    assert "reading the disk space hangs" in (raised.value.hint or "")
    assert raised.value.output is None


def test_login_output_is_shown_when_no_command_runs() -> None:
    host = FakeConnection()
    host.expect(EVERYTHING, error=CommandNotStarted("does not run commands", output="This account is not available."))
    with pytest.raises(Unreachable) as raised:
        read_facts(host, [DiskSpace(PurePosixPath("/var"))])
    assert raised.value.output == "This account is not available."


def test_a_batch_without_its_end() -> None:
    host = FakeConnection()
    host.expect(EVERYTHING, KEY, stderr="sh: out of memory")
    with pytest.raises(CommandFailed) as raised:
        read_facts(host, [PathState(PurePosixPath("/etc/kubernetes/pki/ca.key"))])
    assert raised.value.output == "sh: out of memory"
    assert raised.value.hint


def test_nothing_to_read_is_not_an_error() -> None:
    nothing = ManagedObjects(())
    assert read_facts(LocalConnection(), [nothing])[nothing] == {}


@dataclass(frozen=True, slots=True)
class ScaledTimeout(CommandFact[int]):
    """A timeout of three seconds, scaled."""

    @property
    def command(self) -> str:
        return f"echo {scaled(3)}"

    def value(self, output: bytes) -> int:
        return int(output)


class Slow(LocalConnection):
    """A host with a timeout scale, which records the timeout of its last script."""

    allowed: float = 0.0

    def run_script(
        self, script: str, *, timeout: float = COMMAND_TIMEOUT, on_line: Callable[[str], None] | None = None
    ) -> Result:
        self.allowed = timeout
        return super().run_script(script, timeout=timeout, on_line=on_line)


@pytest.mark.parametrize(("scale", "seconds", "batch"), [(1.0, 3, 60.0), (2.5, 8, 150.0), (0.1, 1, 6.0)])
def test_slow_hosts_and_their_daemons_have_more_time(scale: float, seconds: int, batch: float) -> None:
    host = Slow("cp1", scale=scale)
    assert read_facts(host, [ScaledTimeout()])[ScaledTimeout()] == seconds
    assert host.allowed == batch


@dataclass(frozen=True, slots=True)
class Echo(CommandFact[str]):
    """A fact that responds immediately."""

    word: str

    @property
    def command(self) -> str:
        return Script(f"echo {self.word}")

    def value(self, output: bytes) -> str:
        return output.decode().strip()


@dataclass(frozen=True, slots=True)
class Rendezvous(Echo):
    """A fact that responds only once another fact in the same batch has started."""

    concurrent = True
    directory: Path
    other: str

    @property
    def command(self) -> str:
        wait = (
            f"for _ in $(seq 50); do [ -e {self.directory}/{self.other} ] && echo {self.word} && break; sleep 0.1; done"
        )
        return Script(f"touch {self.directory}/{self.word}; {wait}")


class OtherRendezvous(Rendezvous):
    """Another class, and so another script."""


def test_waiting_facts_run_concurrently(tmp_path: Path) -> None:
    requested: list[Echo] = [
        Rendezvous("etcd", tmp_path, "api"),
        Echo("first"),
        OtherRendezvous("api", tmp_path, "etcd"),
        Echo("second"),
    ]
    facts = read_facts(LocalConnection("cp1"), requested)
    assert [facts[fact] for fact in requested] == ["etcd", "first", "api", "second"]


@dataclass(frozen=True, slots=True)
class LongOutput(CommandFact[int]):
    """The size of an output that exceeds the pipe buffer."""

    concurrent = True

    @property
    def command(self) -> str:
        return "head -c 1000000 /dev/zero"

    def value(self, output: bytes) -> int:
        return len(output)


def test_long_output_is_complete() -> None:
    echo = Echo("beside it")
    facts = read_facts(LocalConnection("cp1"), [LongOutput(), echo])
    assert (facts[LongOutput()], facts[echo]) == (1_000_000, "beside it")


def test_paths_of_every_kind_are_read(tmp_path) -> None:
    long, zeros = tmp_path / ("n" * 120), tmp_path / "zeros é"
    long.write_bytes(b"x" * 512)
    long.chmod(0o640)
    zeros.write_bytes(bytes(1500))
    (tmp_path / "hard").hardlink_to(long)
    (tmp_path / "soft").symlink_to(long)
    (tmp_path / "empty").touch()
    os.mkfifo(tmp_path / "pipe")
    names = ("absent", long.name, "hard", "soft", "empty", "pipe", ".", zeros.name)
    wanted = [PathState(PurePosixPath(tmp_path / name)) for name in names]
    facts = read_facts(LocalConnection(), wanted)
    assert [(facts[fact].kind, facts[fact].content) for fact in wanted] == [
        ("absent", b""),
        *[(kind, b"x" * 512) for kind in ("file", "file", "link")],
        *[(kind, b"") for kind in ("file", "other", "directory")],
        ("file", bytes(1500)),
    ]
    assert facts[wanted[3]].target == str(long)
    assert facts[wanted[3]].followed.permissions == facts[wanted[2]].permissions == (0o640, long.owner(), long.group())
