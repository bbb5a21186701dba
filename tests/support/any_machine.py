"""Keeps unit tests independent of the machine: of its internet access, and of its operating system."""

import os
import re
import socket
from pathlib import Path
from typing import Any

import pytest

_getaddrinfo = socket.getaddrinfo
_EXAMPLES = re.compile(r"198\.1[89]\.0\.|192\.0\.2\.")
_PORTABLE = re.compile(r"python[\d.]*|kbootstrap|git|uname")
_LINUX_PATH = re.compile(r"/proc(/|$)|/sys/|/dev/full|/etc/os-release")


def local_getaddrinfo(host: str | None, *arguments: Any, **options: Any) -> Any:
    """Resolve like a machine without DNS."""
    if re.search(r"\w\.[a-z]+\.?$", str(host)) and host != socket.gethostname():
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return _getaddrinfo(host, *arguments, **options)


def refuse_other_hosts(event: str, arguments: tuple[Any, ...]) -> None:
    """An audit hook. Fail a test that connects to an address of the examples, as one does whose stub is not used."""
    is_tcp = event == "socket.connect" and arguments[0].type == socket.SOCK_STREAM and isinstance(arguments[1], tuple)
    if is_tcp and _EXAMPLES.match(arguments[1][0]):
        pytest.fail(f"the test connects to {arguments[1][0]}, which is none of its own hosts")


def skip_linux_only(event: str, arguments: tuple[Any, ...]) -> None:
    """An audit hook for other systems. Skip a test when it starts to use this machine as a Linux host.

    Such a test runs a shell or another system tool, reads /proc, or uses a second loopback address.
    """
    if event == "subprocess.Popen":
        needs_linux = not _PORTABLE.fullmatch(Path(os.fsdecode(arguments[0])).name)
    elif event in {"open", "os.listdir", "os.scandir"}:
        needs_linux = bool(_LINUX_PATH.match(str(arguments[0])))
    elif event in {"socket.bind", "socket.connect", "socket.sendto"}:
        needs_linux = isinstance(arguments[1], tuple) and bool(re.match(r"127\.(?!0\.0\.1$)", arguments[1][0]))
    else:
        return
    if needs_linux and "PYTEST_CURRENT_TEST" in os.environ:
        pytest.skip("needs Linux")
