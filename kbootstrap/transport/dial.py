"""Opening SSH connections with Fabric and paramiko, tuned for many hosts and low latency, with verified host keys."""

import functools
import logging
import socket
from dataclasses import dataclass
from threading import Semaphore

import fabric
from paramiko import Channel, MissingHostKeyPolicy, PKey, SSHClient, Transport

from kbootstrap.compat import set_ack_timeout
from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.model.cluster import Host
from kbootstrap.transport.channel import OrderedTransport
from kbootstrap.transport.failure import translate_error
from kbootstrap.transport.host_certificate import SUFFIX, read_certificate
from kbootstrap.transport.jump import Jump, Jumps, ProxySocket, close_chain, close_quietly
from kbootstrap.transport.known_hosts import CA_MARKER, HostKey, HostKeyVerifier
from kbootstrap.transport.login import Login
from kbootstrap.transport.route import Routes, Target
from kbootstrap.transport.timeouts import Timeouts

# paramiko also logs a traceback for the errors that it raises; without a handler, Python would print them.
logging.getLogger("paramiko").addHandler(logging.NullHandler())

CIPHERS = (
    "aes128-gcm@openssh.com",
    "aes256-gcm@openssh.com",
    "aes128-ctr",
    "aes256-ctr",
    "aes192-ctr",
)
"""AES-GCM first: one pass in native code for cipher and integrity. No CBC, no 3DES."""

KEY_EXCHANGES = (
    "mlkem768x25519-sha256",
    "curve25519-sha256@libssh.org",
    "ecdh-sha2-nistp256",
    "ecdh-sha2-nistp384",
    "ecdh-sha2-nistp521",
    "diffie-hellman-group16-sha512",
    "diffie-hellman-group14-sha256",
)
"""Fast curve25519 first (its post-quantum hybrid on new servers). Group exchange, the slowest, is excluded."""

RSA_SIGNATURES = ("rsa-sha2-512", "rsa-sha2-256")

PROXY_COMMANDS = 8
"""Maximum ProxyCommands connecting at once. Most share a bastion, whose sshd drops logins beyond 10 (MaxStartups)."""


@dataclass(frozen=True, slots=True)
class Link:
    """An open connection to a host, and the shared jump host connection that it uses, if any."""

    target: Target
    connection: fabric.Connection
    jump: Jump | None = None

    @property
    def transport(self) -> Transport:
        transport: Transport = self.connection.transport
        return transport


class Dialer:
    """Connection factory for one run. Caches routes and keys, and shares jump host connections."""

    def __init__(self, timeouts: Timeouts, routes: Routes | None = None) -> None:
        self.timeouts = timeouts
        self._routes = routes or Routes()
        self._key = functools.cache(PKey.from_path)
        self._jumps = Jumps(self._open_chain)
        self._proxy_commands = Semaphore(PROXY_COMMANDS)

    def open(self, host: Host) -> Link:
        """Open a verified, authenticated connection. Raises Unreachable, or InvalidInput for a bad SSH config."""
        *hops, target = self._routes.to(host)
        try:
            if not hops:
                return Link(target, self._connect(target))
            jump = self._jumps.acquire(tuple(hops))
            try:
                return Link(target, self._connect(target, jump.connection), jump)
            except BaseException:
                self._jumps.release(jump)
                raise
        except KbootstrapError as error:
            # Hosts that share a jump host share its error: each gets its own copy, with its own name.
            raise type(error)(
                error.message, host=host.name, command=error.command, output=error.output, hint=error.hint
            ) from error

    def close(self, link: Link) -> None:
        """Close a connection, and its jump host connection if no other host uses it."""
        close_quietly(link.connection)
        if link.jump is not None:
            self._jumps.release(link.jump)

    def _open_chain(self, hops: tuple[Target, ...]) -> fabric.Connection:
        """Connect to each hop through the previous one, and return the last connection."""
        opened: fabric.Connection | None = None
        for hop in hops:
            try:
                opened = self._connect(hop, opened)
            except BaseException as error:
                close_chain(opened)
                if isinstance(error, KbootstrapError):
                    error.message = f"jump host {hop}: {error.message}"
                raise
        return opened

    def _connect(self, target: Target, gateway: fabric.Connection | None = None) -> fabric.Connection:
        if gateway is not None or not target.proxy_command:
            return self._log_in(target, gateway, None)
        with self._proxy_commands:
            return self._log_in(target, None, ProxySocket(target.proxy_command))

    def _log_in(
        self, target: Target, gateway: fabric.Connection | None, proxy: ProxySocket | None
    ) -> fabric.Connection:
        timeouts = self.timeouts
        connection = fabric.Connection(
            target.address,
            user=target.user,
            port=target.port,
            # Lazy: all settings are already resolved, so Fabric must not read config files. One Config per connection
            # (0.2 ms): creating a connection rewrites its Config, so another thread could see it half empty.
            config=fabric.Config(lazy=True),
            # False, not None: with None, Fabric would look for a gateway of its own.
            gateway=gateway or False,
            connect_timeout=timeouts.connect,
            connect_kwargs={
                "sock": proxy,
                "banner_timeout": timeouts.handshake,
                "auth_timeout": timeouts.extended(timeouts.auth),
                "channel_timeout": timeouts.extended(timeouts.channel),
                "auth_strategy": Login(target, self._key),
                "transport_factory": functools.partial(_transport, target.identity, timeouts),
            },
        )
        # Replace Fabric's client, which accepts every host key.
        connection.client = SSHClient()
        connection.client.set_missing_host_key_policy(_HostKeyPolicy(target.identity))
        try:
            connection.open()
        except BaseException as error:
            close_quietly(connection)
            if not isinstance(error, Exception):
                raise
            # The error can have any type: paramiko re-raises whatever its thread hit while parsing server data.
            endpoint = f"{target.address}:{target.port}"
            failure = translate_error(error, endpoint, timeouts)
            if proxy is not None:
                proxy.close()
                if failure is not error:
                    failure = Unreachable(
                        f"{endpoint} is unreachable through its ProxyCommand",
                        output=proxy.stderr() or failure.message,
                        hint="run the ProxyCommand from your SSH configuration manually",
                    )
            raise failure from error
        return connection


class _HostKeyPolicy(MissingHostKeyPolicy):
    """Host key verification policy. The client has no keys loaded, so it calls this policy for every key."""

    def __init__(self, identity: HostKeyVerifier) -> None:
        self._identity = identity

    def missing_host_key(self, client: SSHClient, hostname: str, key: PKey) -> None:
        certificate = read_certificate(key.public_blob.key_blob) if key.public_blob else None
        self._identity.verify(HostKey(key.get_name(), key.asbytes(), certificate))


def _transport(
    identity: HostKeyVerifier, timeouts: Timeouts, sock: socket.socket | Channel, **options: object
) -> Transport:
    """Create and configure the transport for SSHClient, before any data is exchanged."""
    if isinstance(sock, socket.socket) and not isinstance(sock, ProxySocket):
        # Without this, every command waits for a delayed ACK: 48 ms instead of 3.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # paramiko sends keepalives but does not detect missing replies; the kernel does.
        set_ack_timeout(sock, timeouts.silence)
    transport = OrderedTransport(sock)
    transport.handshake_timeout = timeouts.handshake
    transport.set_keepalive(int(timeouts.keepalive))
    security = transport.get_security_options()
    security.ciphers = [name for name in CIPHERS if name in security.ciphers]
    security.kex = [name for name in KEY_EXCHANGES if name in security.kex]
    # Like OpenSSH, prefer the types of known keys. Otherwise a host with several keys appears to have changed its key.
    listed = identity.known()
    kinds = [entry.key.kind for entry in listed if not entry.marker]
    known = [name for kind in kinds for name in (RSA_SIGNATURES if kind == "ssh-rsa" else (kind,))]
    offered = [name for name in dict.fromkeys((*known, *security.key_types)) if name in security.key_types]
    certified = [f"{name}{SUFFIX}" for name in offered] if any(entry.marker == CA_MARKER for entry in listed) else []
    security.key_types = [*certified, *offered]
    return transport
