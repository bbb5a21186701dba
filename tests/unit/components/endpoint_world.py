"""The real `kube-endpoint`, with fakes of curl and nginx that the test controls."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any

from kbootstrap.components.endpoint.health import EndpointScript, Servers
from kbootstrap.render.renderer import render

A, B, C = "198.18.0.11", "198.18.0.12", "198.18.0.13"
PORT = 6443

CURL = """\
#!/bin/bash
# Responds for each address with its file's content (a code and an error) after the delay. The lines of `ADDRESS.first`
# come first, each once. With a file `ADDRESS.ends`, the apiserver is unready only because it is shutting down.
cd {directory}/answers && echo "$*" >>../asked
for word; do
  [[ $word == https://* ]] || continue
  address=${{word#https://}} address=${{address%%:*}}
  response=$(<"$address")
  [[ ! -s $address.first ]] || {{ read -r response <"$address.first" && sed -i 1d "$address.first"; }}
  [[ $word != *exclude=shutdown || ! -e $address.ends ]] || response=200
  read -r code error <<<"$response"
  connected=0.000123
  [[ $error != 'Connection timed out'* && $error != 'Failed to connect'* ]] || connected=0.000000
  echo "$word $code $connected $error"
done
sleep "$(<../delay)"
"""

SS = """\
#!/bin/bash
# Each apiserver has four connections: its own, and three from nginx. Closed connections are logged.
if [[ $1 == --kill ]]; then
  echo "$*" >>{directory}/ended
else
  response="${{*: -1}} timer:(keepalive,9min,0)"
  echo "ESTAB 0 0 198.18.0.10:1000 $response ino:1 sk:1 cgroup:/system.slice/kube-apiserver.service <->"
  for port in 1001 1002 1003; do
    echo "ESTAB 0 0 198.18.0.10:$port $response uid:$(id --user www-data) ino:1 sk:2 <->"
  done
fi
"""

NGINX = """\
#!/bin/bash
# The configuration test passes unless a test overrides it. A reload signals the master process.
case "$*" in
  *"-t -q") [[ ! -e {directory}/broken ]] || {{ cat {directory}/broken >&2; exit 1; }} ;;
  *"-s reload") cat {directory}/run/apiservers.conf >>{directory}/reloads; echo -- >>{directory}/reloads
    kill -HUP "$(<{directory}/pid)" ;;
  *) exit 3 ;;
esac
"""

MASTER = """\
#!/bin/bash
# Like nginx's: new workers first, then the old ones end.
start() { (exec -a 'nginx: worker process' sleep 600) & workers+=" $!"; }
renew() { local old=$workers; sleep "$(<delay)"; workers=''; start; kill $old; }
trap renew HUP
trap 'kill $workers; exit' TERM
workers=''
start
echo $$ >pid
while :; do wait; done
"""


@dataclass
class World:
    """A host's proxy in a directory. `times` override the script's own, which are too long for tests.

    As a context manager it ends everything that was started, whatever becomes of the test.
    """

    directory: Path
    addresses: Sequence[str] = (A, B, C)
    nginx: tuple[str, ...] = ()
    """Default: one that is not real."""
    times: dict[str, Any] = field(default_factory=dict)
    running: list[subprocess.Popen[str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        for name in ("answers", "bin", "run"):
            (self.directory / name).mkdir()
        self.write("bin/curl", CURL.format(directory=self.directory), 0o755)
        self.write("bin/openssl", "#!/bin/sh\nexit 1\n", 0o755)  # so that curl makes every check
        self.write("bin/ss", SS.format(directory=self.directory), 0o755)
        self.write("bin/nginx", NGINX.format(directory=self.directory), 0o755)
        self.write("bin/master", MASTER, 0o755)
        self.write("delay", "0")
        self.write("servers", render("nginx/servers.conf.j2", Servers(tuple(f"{a}:{PORT}" for a in self.addresses))))
        for address in self.addresses:
            self.answers(address)
        quick: dict[str, Any] = {
            "close_batch": 2,
            "failing_interval": 2,
            "recovery_interval": 5,
            "retry_interval": 2,
            "reload_timeout": 200,
            "reload_backoff": 50,
            **self.times,
        }
        own = EndpointScript(
            self.nginx or (f"{self.directory}/bin/nginx",),
            self.path("pid"),
            "www-data",
            self.path("servers"),
            self.path("run"),
            self.path("run/apiservers.conf"),
            **quick,
        )
        self.write("kube-endpoint", render("nginx/kube-endpoint.sh.j2", own), 0o755)

    def __enter__(self) -> "World":
        return self

    def __exit__(self, *_failure: object) -> None:
        self.stop()

    def path(self, name: str) -> PurePosixPath:
        """The path of one of the host's files."""
        return PurePosixPath(self.directory / name)

    def write(self, name: str, content: str | bytes, mode: int = 0o644) -> None:
        """Write a file atomically."""
        new = self.directory / f"{name}.test"
        new.write_bytes(content if isinstance(content, bytes) else content.encode())
        new.chmod(mode)
        new.rename(self.directory / name)

    def answers(self, address: str, response: str = "200") -> None:
        """Set an apiserver's response from now on: a status code (000 for none) and curl's error."""
        self.write(f"answers/{address}", response)

    def answers_first(self, address: str, *response: str) -> None:
        """Queue responses for an apiserver's next checks, before its standing response."""
        self.write(f"answers/{address}.first", "".join(f"{one}\n" for one in response))

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a subcommand to completion."""
        with self.start(*arguments) as process:
            out, err = process.communicate(timeout=20)
        return subprocess.CompletedProcess(arguments, process.returncode, out, err)

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        """Start a subcommand without waiting for it."""
        process = subprocess.Popen(
            [f"{self.directory}/kube-endpoint", *arguments],
            env={**os.environ, "PATH": f"{self.directory}/bin:{os.environ['PATH']}"},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.running.append(process)
        return process

    def start_nginx(self) -> None:
        """Start a master and a worker process with the current upstream list."""
        assert self.run("list").returncode == 0
        master = ["bash", "-c", f"cd {self.directory} && exec -a 'nginx: master process' bash bin/master"]
        self.running.append(subprocess.Popen(master, text=True))
        until((self.directory / "pid").exists)

    def stop(self) -> None:
        """Stop every process that was started."""
        for process in reversed(self.running):
            if process.poll() is None:
                process.send_signal(signal.SIGTERM)
            process.communicate(timeout=10)

    def listed(self) -> str:
        """The servers in nginx's upstream list by their last digits, with backup servers after a bar."""
        lines = (self.directory / "run/apiservers.conf").read_text().splitlines()
        assert all(line.startswith("server ") and line.endswith(";") for line in lines)
        last = [(line.split(":")[0][-2:], line.endswith(" backup;")) for line in lines]
        return " ".join(n for n, backup in last if not backup) + " | " + " ".join(n for n, backup in last if backup)

    def reloads(self) -> int:
        """The number of nginx reloads."""
        file = self.directory / "reloads"
        return file.read_text().count("--") if file.exists() else 0

    def ended(self) -> list[str]:
        """The ss filter of each call that closed connections."""
        file = self.directory / "ended"
        return file.read_text().splitlines() if file.exists() else []

    def shown(self) -> dict[str, tuple[str, str, str]]:
        """The output of `show`: state, reason and since, by address."""
        done = self.run("show")
        assert (done.returncode, done.stderr) == (0, "")
        rows = [line.split("\t") for line in done.stdout.splitlines()]
        return {address: (state, reason, since) for address, state, reason, since in rows}

    def states(self) -> str:
        """The states alone."""
        return " ".join(state for state, _, _ in self.shown().values())


def until(reached: Callable[[], bool], seconds: float = 60) -> None:
    """Wait for a condition, and fail after the timeout."""
    deadline = time.monotonic() + seconds
    while not reached():
        assert time.monotonic() < deadline, "not reached in time"
        time.sleep(0.02)
