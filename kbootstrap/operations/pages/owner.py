"""Which user is at the other end of a loopback connection, according to the kernel."""

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

TABLES = {Path("/proc/net/tcp"): socket.AF_INET, Path("/proc/net/tcp6"): socket.AF_INET6}
LSOF_SECONDS = 10
ATTEMPTS = 3
"""Linux may leave a socket out of its table if others close while that is read."""

Address = tuple[str, int]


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
