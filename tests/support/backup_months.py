"""Three etcd hosts on a simulated clock. `etcd-backup` is real, and runs in this process; its programs are models.

A round of the recorder lasts hours here. Each archive has only a `Content`, which says what it truly is.
"""

import io
import json
import os
import sys
import time
from contextlib import ExitStack, contextmanager, nullcontext, redirect_stdout, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.utils import formatdate
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch

from kbootstrap.agent import programs
from kbootstrap.agent.backup import bases, main, recorder, rounds, state, upload
from kbootstrap.agent.backup.config import Config
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.batch import ERRORS
from kbootstrap.agent.programs import TIMED_OUT, ProgramError
from kbootstrap.agent.storage.lines import line_directory
from kbootstrap.agent.system import Failure, write
from kbootstrap.model.forks import line_of
from tests.support.backup_history import OWN
from tests.support.backup_world import target
from tests.support.forks import fork
from tests.support.target_model import MOUNT_POINT, Killed, TargetModel

HOUR, DAY = 3600, 86400
START = 1_768_953_600
"""2026-01-21, at midnight."""
KEEP = {"last": 2, "daily": 5, "monthly": 3}
WINDOW = 48 * HOUR


class Content(NamedTuple):
    """`written` is when etcd reached the revision, and `taken` when the snapshot was taken; both by the right clock."""

    etcd_id: int
    revision: int
    written: float
    taken: float
    had_quorum: bool


@dataclass(eq=False)
class Host:
    """A member that is cut off has its state in `frozen`, and still reaches the target."""

    config: Config
    skew: float = 0
    frozen: tuple | None = None
    compacted: int = 0
    is_on: bool = True
    source: Source = field(init=False)

    def __post_init__(self):
        self.source, self.name, self.directory = Source(self.config), self.config.host, self.config.path()


class Months:
    """`watch` is a context manager around each backup, and gets its host."""

    def __init__(self, root, watch, *, continuous=False, append_only=False, forks=()):
        self.now, self.continuous, self.watch, self.has_timers = START + 0.5, continuous, watch, True
        self.target, self.etcd = TargetModel(root / "target", fork=line_of(forks)), (0xE1, 100, START)
        self.snapshots, self.log, self.host = 0, [], None
        for name, text in (("identity", json.dumps({"id": OWN})), ("rclone.conf", ""), ("text", "")):
            (root / name).write_text(text)
        self.hosts = [Host(_config(root, name, append_only, forks)) for name in ("cp1", "cp2", "cp3")]
        self.root, self.forks, self.append_only = root, forks, append_only

    def copy(self, name):
        """Restore onto other hosts, which have the same names, the same cluster ID and the same target."""
        forks = (fork(name, datetime.fromtimestamp(self.now, UTC)), *self.forks)
        copy = Months(self.root, self.watch, continuous=self.continuous, append_only=self.append_only, forks=forks)
        copy.now, copy.etcd = self.now, self.etcd
        copy.restore()
        with copy.running():  # it records the target's mount
            return copy

    @contextmanager
    def running(self):
        modules = [module for name, module in sys.modules.items() if name.startswith("kbootstrap.agent")]
        with ExitStack() as stack:
            for module in [module for module in modules if getattr(module, "stream", None) is programs.stream]:
                stack.enter_context(patch.object(module, "stream", self._stream))
            for module in [module for module in modules if hasattr(module, "warn")]:
                stack.enter_context(patch.object(module, "warn", self.log.append))
            clocks = {"time": lambda: self.now + (self.host.skew if self.host else 0), "monotonic": lambda: self.now}
            stack.enter_context(patch.multiple(time, sleep=self.pass_time, **clocks))
            stack.enter_context(patch.object(os, "fsync", int))
            stack.enter_context(patch.object(state, "write", _write_dated))
            stack.enter_context(patch.object(main, "lock", lambda *_: 0))
            stack.enter_context(patch("kbootstrap.agent.clocks.request", self._request))
            stack.enter_context(patch("kbootstrap.agent.storage.mounts.FSTAB", os.devnull))
            for host in (host for host in self.hosts if not host.directory.exists()):
                host.config.path("changes/.state" if self.continuous else "").mkdir(parents=True)
                with self._on(host):
                    state.State(host.config).set("started", int(self.now))
                    main.check_mounts(host.config.targets, records=True)
            yield self

    @property
    def has_quorum(self):
        return sum(host.is_on and not host.frozen for host in self.hosts) > 1

    def pass_time(self, seconds):
        self.now += seconds
        if self.has_quorum:
            self.etcd = (self.etcd[0], self.etcd[1] + 1, self.now)

    def restore(self):
        self.etcd = (self.etcd[0] + 1, self.etcd[1] + 10**9, self.now)

    def live(self, days=1):
        """Each day has rounds of the recorders, and the scheduled backups at 05:00."""
        for _ in range(days):
            midnight = self.now - self.now % DAY
            for hour in (2, 5, 13, 24):
                self.pass_time(max(1, midnight + hour * HOUR - self.now))
                for host in (host for host in self.hosts if host.is_on and hour == 5 and self.has_timers):
                    self.pass_time(30)
                    self.command(host, "run", "unattended")
                self.record()

    def record(self):
        hosts = [host for host in self.hosts if host.is_on and self.continuous]
        for host in hosts:
            with self._on(host):
                host.source.clock.refresh()
                rounds.record_round(host.source, host.config.path("changes/.work"), 1)
            with self._on(host):
                upload.upload_changes(host.source, "disk")
        for host in hosts:
            with self._on(host):
                bases.list_targets(host.config)
            with self._on(host):
                bases.request_snapshot(host.source)

    def command(self, host, *arguments):
        """Return the output of `etcd-backup`."""
        watch = self.watch(self, host) if arguments[0] in ("run", "resend") else nullcontext()
        with watch, redirect_stdout(io.StringIO()) as output, self._on(host):
            if arguments == ("show-changes",):
                recorder.show_changes(host.config)
            else:
                with main._locked(host.config, arguments[0]) as work:
                    main._dispatch(Source(host.config), work, *arguments)
        return output.getvalue()

    @contextmanager
    def _on(self, host):
        before, self.host = self.host, host
        try:
            with suppress(Killed, SystemExit, *ERRORS):
                yield
        finally:
            self.host = before

    def _request(self, server, *_):
        [peer] = (host for host in self.hosts if host.name == server)
        if not peer.is_on:
            raise Failure("timed out")
        return SimpleNamespace(headers={"Date": formatdate(self.now + peer.skew, usegmt=True)}), b""

    def _stream(self, command, _timeout, stdin=(), env=None, cwd=None, watch=None):
        (program, *words), data, env = [*map(str, command)], b"".join(stdin), env or {}
        if program == "rclone":
            yield self.target.rclone(words, data, env.get("RCLONE_INPLACE") == "true")
        elif program == "stat":
            yield self.target.stat(words[2:])
        elif program == "etcdctl":
            yield from self._etcdctl([word for word in words if "-timeout" not in word], env.get("ETCDCTL_ENDPOINTS"))
        elif program == "etcdutl":
            yield json.dumps({"revision": content_of(Path(words[2])).revision, "totalKey": 1, "hash": 1}).encode()
        elif program == "age":
            file = Path(words[-1])
            file.write_bytes(file.with_name("etcd.db").read_bytes() if file.name.endswith(".tar.age") else data)
        elif program == "systemctl":
            self.pass_time(1)
            self.command(self.host, "run", "unattended")
        elif program == sys.executable:
            self.command(self.host, *words[2 + len(sys.argv[:3]) :])

    def _etcdctl(self, words, endpoint):
        [host] = (host for host in self.hosts if host.name == (endpoint or self.host.name))
        (etcd_id, revision, written), serves = host.frozen or self.etcd, self.has_quorum and not host.frozen
        header = {"cluster_id": etcd_id, "member_id": 1, "revision": revision}
        is_reached = host.is_on and (host is self.host or not (host.frozen or self.host.frozen))
        if not is_reached or (words[0] == "get" and not serves):
            raise ProgramError(1, "context deadline exceeded")
        if words[0] == "watch":
            first = int(words[3].partition("=")[2])
            if first < host.compacted:
                raise ProgramError(1, "required revision has been compacted")
            events = [{"kv": {"mod_revision": number, "key": f"{etcd_id}"}} for number in range(first, revision + 1)]
            yield json.dumps({"Events": events}).encode() + b"\n"
            raise ProgramError(TIMED_OUT, "")
        if words[0] == "snapshot":
            self.snapshots += 1
            Path(words[2]).write_text(json.dumps(Content(etcd_id, revision, written, self.now, serves)))
        status = {"header": header, "version": "3.6.16", "dbSize": 1, "leader": int(serves)}
        yield json.dumps(
            {"header": header, "kvs": []} if words[0] == "get" else [{"Status": status, "HashKV": {}}]
        ).encode()


def content_of(file):
    """What a snapshot or an archive truly is; None if it is truncated."""
    with suppress(ValueError, FileNotFoundError):
        return Content(*json.loads(file.read_bytes()))
    return None


def _write_dated(path, text):
    write(path, text)
    os.utime(path, (time.time(), time.time()))


def _config(root, host, append_only, forks):
    names, directory = ("cp1", "cp2", "cp3"), f"{root}/{host}{line_of(forks)}"
    mount = {"directory": MOUNT_POINT, "record": f"{directory}/.mounts/disk"}
    path = line_directory(f"disk:{MOUNT_POINT}/demo", line_of(forks))
    absent = ("metrics", "key_digests", "sealed_digest", "encryption", "running_encryption")
    return Config(
        **dict.fromkeys(absent, f"{root}/absent"),
        **dict.fromkeys(("recipients", "inventory"), f"{root}/text"),
        cluster="demo",
        host=host,
        kubernetes="1.36.4",
        upload="all",
        keep=KEEP,
        keys=(),
        etcdctl="etcdctl",
        etcdutl="etcdutl",
        search_path="",
        spare=1,
        record_spare=1,
        members={name: name for name in names},
        clocks=[name for name in names if name != host],
        targets={"disk": {**target(root, path), "append_only": append_only, "mount": mount}},
        changes_hours=WINDOW // HOUR,
        changes_bytes=2**30,
        directory=directory,
        forks=[one.model_dump(mode="json") for one in forks],
        identity=f"{root}/identity",
    )
