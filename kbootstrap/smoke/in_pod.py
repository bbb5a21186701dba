"""The program that makes the smoke test's requests from a pod's network namespace. A node gets its text over SSH.

It uses only the standard library of Python 3.9. Its arguments are the /proc directory of the pod's container, a
timeout, a token, and a JSON list of probes, each the name of a function here and its arguments. It prints a JSON list
with each probe's error, which is empty after a success.
"""

from __future__ import annotations

import json
import os
import socket
import ssl
import struct
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Thread

PORT = 8080
NXDOMAIN, NO_ADDRESS = "NXDOMAIN", "no address"

_RESPONSE_CODES = {0: "", 2: "SERVFAIL", 3: NXDOMAIN, 5: "REFUSED"}


def listen(process: Path, token: str) -> None:
    """Leave a process that echoes each request after `token` until the pod ends, unless one listens already."""
    has_ipv6 = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if has_ipv6 else socket.AF_INET
    try:
        server = socket.create_server(("", PORT), family=family, dualstack_ipv6=has_ipv6)
    except OSError:
        return
    if os.fork():
        server.close()
        return
    os.setsid()
    for descriptor in range(256):  # an open pipe would keep the SSH command from ending
        if descriptor != server.fileno():
            with suppress(OSError):
                os.close(descriptor)
    server.settimeout(0.5)
    while process.exists():
        with suppress(OSError):
            Thread(target=_respond, args=(server.accept()[0], token), daemon=True).start()
    os._exit(0)


def _respond(client: socket.socket, token: str) -> None:
    with client, suppress(OSError):
        client.sendall(token.encode() + _read_all(client))


def _read_all(stream: socket.socket) -> bytes:
    return b"".join(iter(lambda: stream.recv(65536), b""))


def echo(_process: Path, address: str, token: str, size: int) -> str:
    """Send `size` bytes to another pod's listener, and expect them back."""
    request = os.urandom(size)
    with socket.create_connection((address, PORT)) as stream:
        try:
            stream.sendall(request)
            stream.shutdown(socket.SHUT_WR)
            response = _read_all(stream)
        except socket.timeout:
            return f"connected, but {size} bytes got no response" + ": the MTU may be too large" * bool(size)
    return "" if response == token.encode() + request else "another server has responded"


def handshake(_process: Path, address: str, port: int) -> str:
    """Make a TLS handshake. Nothing is sent afterward, so the certificate does not matter."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection((address, port)) as stream, context.wrap_socket(stream):
        return ""


def query(_process: Path, address: str, port: int, name: str) -> str:
    """Query a DNS server for a name's IPv4 addresses (RFC 1035)."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.strip(".").split("."))
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.connect((address, port))
        server.send(struct.pack("!6H", 1, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack("!2H", 1, 1))
        _, flags, _, answers = struct.unpack_from("!4H", server.recv(4096))
    return _RESPONSE_CODES.get(flags % 16, f"response code {flags % 16}") or ("" if answers else NO_ADDRESS)


def resolve(process: Path, name: str) -> str:
    """Resolve a name with the servers and the search list of the pod's resolv.conf."""
    lines = [line.split() for line in (process / "root/etc/resolv.conf").read_text().splitlines()]
    servers = [words[1] for words in lines if words[:1] == ["nameserver"]]
    domains = [domain for words in lines if words[:1] == ["search"] for domain in words[1:3]]
    error = "the pod's resolv.conf has no name server or no search list"
    for server in servers:
        for domain in domains:
            try:
                error = query(process, server, 53, f"{name}.{domain}")
            except OSError as failure:
                error = f"its name server {server}: {failure.strerror or failure}"
                break
            if error in ("", NO_ADDRESS):  # a Service may have only an IPv6 address
                return ""
            error = f"its name server {server} answers {error} for {name}.{domain}"
    return error


_PROBES: dict[str, Callable[..., str]] = {"echo": echo, "handshake": handshake, "query": query, "resolve": resolve}


def main(directory: str, seconds: str, token: str, probes: str) -> None:
    """Start the listener if there is a `token`, and make the probes concurrently."""
    process = Path(directory)
    socket.setdefaulttimeout(float(seconds))
    if token:
        listen(process, token)

    def make(probe: list[str]) -> str:
        try:
            return _PROBES[probe[0]](process, *probe[1:])
        except (OSError, struct.error) as error:
            return str(getattr(error, "strerror", None) or error)

    with ThreadPoolExecutor(8) as pool:
        sys.stdout.write(json.dumps([*pool.map(make, json.loads(probes))]))


if __name__ == "__main__":
    main(*sys.argv[1:])
