"""Routes to hosts: the inventory's SSH settings, combined with the OpenSSH configuration."""

import os
import re
import threading
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Host, HostKeys, Ssh
from kbootstrap.transport.known_hosts import DEFAULT_PORT, HostKeyVerifier
from kbootstrap.transport.openssh import Settings, SshQuery, resolve_settings

_DEFAULTS = Ssh()


@dataclass(frozen=True, slots=True)
class Target:
    """One SSH server on a route: its address, the login user and the credentials."""

    address: str
    port: int
    user: str
    identity_files: tuple[Path, ...]
    """Private key files, or public key files for keys in the agent. Some may not exist."""
    certificate_files: tuple[Path, ...]
    agent: str | None
    """The agent's socket."""
    identities_only: bool
    """Whether to offer only the agent keys that match `identity_files`."""
    identity: HostKeyVerifier
    proxy_command: str | None = None
    """The ProxyCommand; ignored if the server is reached through a jump host."""

    def __str__(self) -> str:
        return f"{self.user}@{self.address}:{self.port}"


class Routes:
    """A thread-safe route resolver. It queries OpenSSH once per host and jump host, for many hosts concurrently."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._cache: dict[SshQuery, Future[Settings]] = {}

    def to(self, host: Host) -> tuple[Target, ...]:
        """Return the jump hosts, outermost first, then the host. The inventory takes precedence. Raises InvalidInput.

        As with `ssh -J`, each jump host has its own settings, and the outermost one has its own route. Jump hosts that
        are not in the inventory use this host's inventory settings.
        """
        ssh = host.ssh
        settings = self._resolve(_query_for(host))
        route = [_target(ssh, settings)]
        jump = ssh.jump or _jump(settings)
        visited: set[SshQuery] = set()
        while jump:
            hops = [_hop(text, ssh) for text in jump]
            queries = [query for query, _ in hops]
            if visited.intersection(queries):
                break  # a ProxyJump for all hosts does not apply to the jump host itself
            visited.update(queries)
            results = [self._resolve(query) for query in queries]
            route[:0] = [_target(login, result, jump=True) for (_, login), result in zip(hops, results, strict=True)]
            jump = _jump(results[0])
        return tuple(route)

    def _resolve(self, query: SshQuery) -> Settings:
        with self._lock:
            result = self._cache.get(query)
            first = result is None
            if result is None:
                result = self._cache[query] = Future()
        if first:
            try:
                result.set_result(resolve_settings(query))
            except BaseException as error:
                result.set_exception(error)
        return result.result()


def _query_for(host: Host) -> SshQuery:
    ssh = host.ssh
    return SshQuery(
        host.ssh_address or str(host.address),
        user=ssh.user if ssh.user != _DEFAULTS.user else None,
        port=ssh.port if ssh.port != _DEFAULTS.port else None,
        config_file=ssh.config_file,
        default_user=_DEFAULTS.user,
    )


def _hop(text: str, ssh: Ssh) -> tuple[SshQuery, Ssh]:
    """Return the OpenSSH query for a jump host, and the inventory settings that apply to it."""
    if text in ssh.gates:
        gate = ssh.gates[text]
        return _query_for(gate), gate.ssh
    match = re.fullmatch(r"(?:ssh://)?(?:(?P<user>.+)@)?(?P<host>\[[^]]+\]|[^:@]+)(?::(?P<port>\d+))?", text.strip())
    if match is None:
        raise InvalidInput(f"invalid jump host: {text!r}", hint="write it as [user@]host[:port]")
    port = int(match["port"]) if match["port"] else None
    return SshQuery(match["host"].strip("[]"), match["user"], port, ssh.config_file), ssh


def _jump(settings: Settings) -> tuple[str, ...]:
    value = settings.expanded("proxyjump")
    return tuple(value.split(",")) if value else ()


def _target(ssh: Ssh, settings: Settings, *, jump: bool = False) -> Target:
    """Build the Target for an SSH server from its inventory settings (`ssh`) and its ssh_config `settings`.

    The inventory's identity file replaces those in ssh_config; for a jump host, it is tried before them.
    """
    own = (ssh.identity_file,) if ssh.identity_file else ()
    exclusive = bool(own) and not jump
    keys = own if exclusive else (*own, *settings.files("identityfile"))
    return Target(
        settings["hostname"],
        int(settings["port"]),
        settings["user"],
        identity_files=tuple(dict.fromkeys(file.expanduser() for file in keys)),
        certificate_files=settings.files("certificatefile"),
        agent=_agent(settings.get("identityagent")) if ssh.agent else None,
        identities_only=exclusive or settings.get("identitiesonly") == "yes",
        identity=_identity(ssh, settings),
        proxy_command=settings.expanded("proxycommand"),
    )


def _agent(value: str | None) -> str | None:
    """Return the agent's socket path, which may come from an environment variable."""
    if value in (None, "SSH_AUTH_SOCK"):
        value = "$SSH_AUTH_SOCK"
    if value.startswith("$"):
        return os.environ.get(value[1:])
    return value if value != "none" else None


def _identity(ssh: Ssh, settings: Settings) -> HostKeyVerifier:
    alias = settings.get("hostkeyalias")
    files = settings.file_list("userknownhostsfile") + settings.file_list("globalknownhostsfile")
    accepts = settings.get("stricthostkeychecking") in ("accept-new", "false", "no", "off")
    return HostKeyVerifier(
        alias or settings["hostname"],
        DEFAULT_PORT if alias else int(settings["port"]),
        (ssh.known_hosts.expanduser(),) if ssh.known_hosts else files,
        ssh.host_keys or (HostKeys.ACCEPT_NEW if accepts else HostKeys.STRICT),
    )
