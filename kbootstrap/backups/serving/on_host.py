"""A scratch environment on a cluster host, driven over SSH. The age private key stays on this machine."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from kbootstrap.backups.archives.sources import HostDirectory
from kbootstrap.backups.serving.scratch import LOOPBACK, STOP_SECONDS, command_error, last_lines
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.private import KEEPER, PIDS
from kbootstrap.shell import joined, quote, sh
from kbootstrap.transport.connection import Connection, DialFailed

PARENT = str(STATE_DIR)
"""On disk, because the restored data may be larger than the host's memory."""
LOWEST_PORT, HIGHEST_PORT = 20_000, 29_999
"""Below the NodePort range (30000 to 32767)."""


@contextmanager
def host_scratch(connection: Connection, needed_bytes: int, parent: str = PARENT) -> Iterator[HostScratch]:
    """Create a root-only directory on a host. It and its processes are removed on exit, even if this machine dies.

    Raises CommandFailed if there is not enough free space.
    """
    # It prints the path, and removes the directory when stdin ends: when this machine closes it or dies.
    keep = sh(t"""\
umask 077
mkdir -p {parent} && place=$(mktemp -d -p {parent} rehearsal.XXXXXXXX) && echo "$place" || exit 1
set -- "$place"
{KEEPER}""")
    with ExitStack() as stack:
        directory = stack.enter_context(connection.hold(keep))
        if not directory:
            raise CommandFailed(f"cannot create a directory in {parent} for checking the backup", host=connection.name)
        scratch = HostScratch(connection, Path(directory), stack)
        stack.callback(scratch.stop)
        free = int(connection.run(sh(t"df --output=avail --block-size=1 {directory} | tail -n 1")).require().text)
        if free < needed_bytes:
            raise CommandFailed(
                f"{parent} has {free >> 20} MiB free, and checking the backup needs {needed_bytes >> 20} MiB",
                host=connection.name,
                hint="free some space there; `backup rehearse` can use another host, with --host",
            )
        yield scratch


@dataclass(slots=True)
class HostScratch:
    """A temporary directory on a host for testing a backup. Its processes get CPU last, and OOM kills first."""

    connection: Connection
    directory: Path
    tunnels: ExitStack

    def add_file(self, file: Path) -> Path:
        remote = self.directory / file.name
        self.connection.put_file(str(file), str(remote), mode=0o700)
        return remote

    def take_file(self, name: str, target: Path) -> None:
        HostDirectory(self.connection, PurePosixPath(self.directory)).fetch(name, target)

    def path(self, name: str) -> Path:
        return self.directory / name

    def write(self, name: str, content: bytes) -> Path:
        self.connection.put(content, str(self.directory / name))
        return self.directory / name

    def run(self, argv: Sequence[object], *, seconds: float, environment: Mapping[str, str] | None = None) -> str:
        command = sh(t"{argv}")
        variables = joined((sh(t"{name}={value}") for name, value in (environment or {}).items()), " ")
        result = self.connection.run(sh(t"cd {self.directory} && {variables} nice -n 19 {command}"), timeout=seconds)
        if not result.ok:
            shown = command.removeprefix(f"{self.directory}/")
            raise command_error(result.exit_code, shown, result.errors or result.text, result.host)
        return result.stdout.decode(errors="replace")

    def start(self, name: str, argv: Sequence[object]) -> None:
        process = sh(t"echo $$ >{name}.pid; echo 1000 >/proc/self/oom_score_adj; exec nice -n 19 {argv}")
        begin = sh(t"sh -c {quote(process)}; echo $? >{name}.exit")
        self.connection.run(
            sh(t"cd {self.directory} && umask 077 && setsid sh -c {quote(begin)} >{name}.log 2>&1 </dev/null &")
        ).require(f"{name} cannot be started")

    def exit_code(self, name: str) -> int | None:
        code = self.connection.run(sh(t"cat {self.directory / name}.exit")).text
        return int(code) if code else None

    def log_tail(self, name: str) -> str:
        return last_lines(self.connection.run(sh(t"tail -n 40 {self.directory / name}.log")).text)

    def ports(self, count: int) -> list[int]:
        free = sh(t"""\
for port in $(shuf --input-range={LOWEST_PORT}-{HIGHEST_PORT} --head-count=200); do
  (exec 3<>/dev/tcp/{LOOPBACK}/$port) 2>/dev/null || echo "$port"
done | head --lines={count}""")
        result = self.connection.run(sh(t"bash -c {quote(free)}")).require()
        return [int(word) for word in result.text.split()]

    def forward(self, port: int) -> int:
        with suppress(DialFailed):  # a tunnel would hide that sshd does not allow forwarding
            self.connection.dial(LOOPBACK, port, timeout=STOP_SECONDS).close()
        return self.tunnels.enter_context(self.connection.tunnel(LOOPBACK, port))

    def stop(self) -> None:
        end = sh(
            t"cd {self.directory} && for file in {PIDS}; do"
            t" [ ! -e $file ] || kill -KILL $(cat $file); rm -f $file; done"
        )
        self.connection.run(end, timeout=STOP_SECONDS)
