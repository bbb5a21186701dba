"""Which requests `open` forwards: those of its own user, unless another site has made the browser send them.

No secret is in the address or in a cookie, so the links in alerts work, and nothing leaks to another local port.
"""

import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from kbootstrap.components.store_auth import HEADER, bearer

HEAD_SECONDS = 60.0
MAX_HEAD_BYTES = 2**20
_END = b"\r\n\r\n"
_LOCAL_HOST = r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?"
"""With any port and address family, which a further `ssh -L` may change."""

TABLES = {Path("/proc/net/tcp"): socket.AF_INET, Path("/proc/net/tcp6"): socket.AF_INET6}
LSOF_SECONDS = 10
ATTEMPTS = 3
"""Linux may leave a socket out of its table if others close while that is read."""

Address = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Admission:
    """Admits requests for the page at `path`, and adds the stores' `token` to them."""

    path: str
    token: str | None = field(repr=False)

    def admit(self, client: socket.socket) -> bytes | None:
        """Read a request's head, and return what to send on; None if it was refused. Raises OSError.

        The server is asked to close the connection afterward, so that each request comes through here.
        """
        head, _, body = _read_head(client).partition(_END)
        request, *lines = head.decode("latin-1").split("\r\n")
        headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
        reason = self.objection(request, headers) if is_own(client) else "it serves only the user who started it"
        if reason:
            text = f"`kbootstrap open` refuses this request: {reason}.\n"
            client.sendall(f"HTTP/1.0 403 Forbidden\r\nContent-Type: text/plain\r\n\r\n{text}".encode())
            return None
        lines = [line for line in lines if not line.lower().startswith("connection:")]
        lines.append(f"Connection: {'Upgrade' if 'upgrade' in headers else 'close'}")
        lines += [f"{HEADER}: {bearer(self.token)}"] if self.token else []
        return "\r\n".join((request, *lines)).encode("latin-1") + _END + body

    def objection(self, request: str, headers: Mapping[str, str]) -> str:
        """Say why a request may be the work of another site; empty if it is not. `headers` has lowercase names."""
        host = headers.get("host", "")
        if not re.fullmatch(_LOCAL_HOST, host):  # a site can point its own name at 127.0.0.1
            return "use the address that it has printed"
        is_foreign = headers.get("origin", f"http://{host}") != f"http://{host}"
        is_foreign |= headers.get("sec-fetch-site", "none") not in ("none", "same-origin")
        is_link = headers.get("sec-fetch-dest") == "document" and re.match(rf"GET {re.escape(self.path)}[? ]", request)
        return "it comes from another site" if is_foreign and not is_link else ""


def _read_head(client: socket.socket) -> bytes:
    """Read at least up to the end of a request's headers. Raises OSError."""
    received = b""
    client.settimeout(HEAD_SECONDS)
    while _END not in received:
        if len(received) > MAX_HEAD_BYTES or not (part := client.recv(MAX_HEAD_BYTES)):
            raise ConnectionError("the client has sent no request")
        received += part
    client.settimeout(None)
    return received


def is_own(connection: socket.socket) -> bool:
    """Whether the client belongs to the user who runs this program, also through sudo, or to root. False if unknown."""
    users = {"0", str(os.getuid()), os.environ.get("SUDO_UID")}
    find = _owners_in_tables if sys.platform == "linux" else _owners_from_lsof
    for _ in range(ATTEMPTS):
        with suppress(OSError, subprocess.TimeoutExpired):
            if owners := set(find(connection.getpeername(), connection.getsockname())):
                return owners <= users
    return False


def _owners_in_tables(client: Address, server: Address) -> Iterator[str]:
    for table, family in TABLES.items():
        ends = [_table_address(client, family), _table_address(server, family)]
        for row in map(str.split, table.read_text().splitlines() if table.exists() else ()):
            # A socket that its process has closed has no inode, and is listed as root's.
            if row[1:3] == ends and row[9] != "0":
                yield row[7]


def _table_address(address: Address, family: int) -> str:
    """Format an IPv4 address as Linux lists it: in hexadecimal words of the machine's byte order."""
    packed = socket.inet_pton(family, address[0] if family == socket.AF_INET else f"::ffff:{address[0]}")
    return "".join(f"{word:08X}" for word in memoryview(packed).cast("I")) + f":{address[1]:04X}"


def _owners_from_lsof(client: Address, server: Address) -> Iterator[str]:
    """For macOS. lsof prints a line with each process's user, and then one with the name of each of its sockets."""
    command = ("lsof", "-nP", "-Fun", f"-iTCP:{client[1]}")
    output = subprocess.run(command, capture_output=True, text=True, timeout=LSOF_SECONDS, check=False).stdout
    user = ""
    for line in output.splitlines():
        if line.startswith("u"):
            user = line[1:]
        elif line == "n{}:{}->{}:{}".format(*client, *server):
            yield user
