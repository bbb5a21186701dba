"""Query and change etcd with etcdctl, on a cluster's hosts or in a scratch environment.

`EtcdClient` asks now. An `EtcdFact` asks in a batch of facts, and `etcdctl_command` as a part of a change.
"""

import json
from base64 import b64decode
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from kbootstrap.errors import KbootstrapError
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.timeouts import scaled

DIAL_TIMEOUT = 2


def etcdctl_command(etcdctl: Script, *arguments: str, seconds: int) -> Script:
    """Return shell that runs `etcdctl`, which is a command with an endpoint and credentials."""
    return sh(t"{etcdctl} {_with_timeout(arguments, seconds)}")


def _with_timeout(arguments: Sequence[str], seconds: float) -> Sequence[str]:
    return (f"--command-timeout={seconds:.0f}s", *arguments)


def query_script(
    etcdctl: Script, arguments: Script, seconds: int, endpoints: Sequence[str] = (), rounds: int = 1
) -> Script:
    """Return shell that prints etcd's response for `parse_reply`. Each of its `rounds` may take `seconds`, scaled."""
    target = sh(t"ETCDCTL_ENDPOINTS={','.join(endpoints)} ") if endpoints else Script()
    limit = scaled(seconds * rounds + 1)
    timeouts = sh(t"--dial-timeout={scaled(DIAL_TIMEOUT)}s --command-timeout={scaled(seconds)}s")
    return sh(t"{target}GOMAXPROCS=1 timeout {limit} {etcdctl} {timeouts} {arguments} --write-out=json 2>&1")


def parse_reply(output: bytes) -> tuple[Any, str]:
    """Return the JSON of a response, or None; and etcdctl's last error. etcdctl's own log is JSON too."""
    response, error = None, "no response"
    for line in output.decode(errors="replace").splitlines():
        if line.startswith('{"level"'):
            continue
        try:
            response = json.loads(line)
        except ValueError:
            error = line.removeprefix("Error: ") or error
    return response, error


class Range(NamedTuple):
    """Keys with their values, and etcd's current revision. `more` is whether a `--limit` has left keys out."""

    entries: list[tuple[str, bytes]]
    revision: int
    more: bool


@dataclass(frozen=True, slots=True)
class EtcdClient:
    """An etcd client with a default timeout of `seconds`. Its methods raise CommandFailed."""

    etcdctl: Callable[[Sequence[str], float], str]
    """Runs etcdctl with these arguments and returns its output. It must wait longer than the given timeout."""
    seconds: float

    def run(self, *arguments: str, seconds: float | None = None) -> str:
        """Run a command and return its output as text."""
        seconds = seconds or self.seconds
        return self.etcdctl(_with_timeout(arguments, seconds), seconds)

    def query(self, *arguments: str, seconds: float | None = None) -> Any:  # noqa: ANN401 - JSON
        """Run a command and return etcd's response."""
        return json.loads(self.run(*arguments, "--write-out=json", seconds=seconds))

    def get(self, key: str, *options: str) -> Range:
        """Read a key, or the keys that etcdctl's options select."""
        response = self.query("get", key, *options)
        entries = [
            (b64decode(entry["key"]).decode(errors="replace"), b64decode(entry.get("value", "")))
            for entry in response.get("kvs") or ()
        ]
        return Range(entries, response["header"]["revision"], response.get("more", False))

    def position(self, first: str = "") -> tuple[int, int]:
        """Return the current revision, and the number of live keys from the key `first` on."""
        response = self.query("get", first, "--from-key", "--keys-only", "--limit=1")
        return response["header"]["revision"], response.get("count", 0)


def client_on(hosts: Sequence[Connection], etcdctl: Script, seconds: float, failure: str) -> EtcdClient:
    """Return a client that tries `etcdctl` on each host in turn. `failure` is the message of the last one's error."""

    def run(arguments: Sequence[str], timeout: float) -> str:
        command = sh(t"{etcdctl} {arguments}")
        for host in hosts[:-1]:
            with suppress(KbootstrapError):
                return host.run(command, timeout=2 * timeout).require().text
        return hosts[-1].run(command, timeout=2 * timeout).require(failure).text

    return EtcdClient(run, seconds)
