"""A real etcd on loopback."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.contracts.cached import program
from tests.support.ssh.server import free_port
from tests.support.waiting import until


@dataclass(frozen=True)
class Etcd:
    """Members on this machine, by their client addresses."""

    members: dict[str, subprocess.Popen[bytes]]

    def ask(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [program("etcdctl"), f"--endpoints={','.join(self.members)}", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)

    def stop(self) -> None:
        """Stop one member permanently."""
        _, process = self.members.popitem()
        process.terminate()
        process.wait(10)


def command(directory: Path, name: str, client: str, peer: str, everybody: str, *more: str) -> list[str | Path]:
    """The command that starts a member."""
    found = [
        program("etcd"),
        f"--name={name}",
        f"--data-dir={directory}/{name}",
        "--unsafe-no-fsync",
        "--log-level=fatal",
    ]
    found += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--initial-cluster={everybody}"]
    return [*found, f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", *more]


@contextmanager
def running(directory: Path, count: int) -> Iterator[Etcd]:
    urls = [tuple(f"http://127.0.0.1:{free_port()}" for _ in range(2)) for _ in range(count)]
    everybody = ",".join(f"m{number}={peer}" for number, (_, peer) in enumerate(urls))
    one = Etcd({})
    with ExitStack() as stack:
        for number, (client, peer) in enumerate(urls):
            process = stack.enter_context(subprocess.Popen(command(directory, f"m{number}", client, peer, everybody)))
            stack.callback(process.terminate)
            one.members[client] = process
        until(lambda: one.ask("endpoint", "health").returncode == 0, 60)
        yield one
