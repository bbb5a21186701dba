"""Calls that differ between Linux and macOS, and TLS verification as the hosts do it."""

import resource
import socket
import ssl
import sys
from contextlib import suppress

_OPEN_MAX = 10_240
"""The open file limit that macOS always accepts. It refuses much higher ones, although its hard limit is unlimited."""
_TCP_RXT_CONNDROPTIME = 0x80
"""macOS's counterpart of TCP_USER_TIMEOUT, in seconds (netinet/tcp.h). Python has no name for it."""


def raise_file_limit(number: int) -> None:
    """Raise this process's open file limit to `number`, or as far as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = number if hard == resource.RLIM_INFINITY else min(number, hard)
    for wanted in (highest, min(highest, _OPEN_MAX)):
        with suppress(ValueError, OSError):
            if resource.RLIM_INFINITY != soft < wanted:
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return


def set_ack_timeout(sock: socket.socket, seconds: float) -> None:
    """Have the kernel drop a TCP connection whose data stays unacknowledged for `seconds`."""
    if sys.platform == "linux":
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(seconds * 1000))
    elif sys.platform == "darwin":
        with suppress(OSError):  # the system's much longer timeout applies then
            sock.setsockopt(socket.IPPROTO_TCP, _TCP_RXT_CONNDROPTIME, max(1, int(seconds)))


def verifying_context(ca: str | None = None) -> ssl.SSLContext:
    """Return a TLS client context that trusts the certificates in `ca` (PEM), or else those of the system.

    By default, Python rejects a CA without the key usage extension, as `openssl req -x509` makes it, and
    many certificates of HTTP proxies. Go and curl, and thus the hosts, accept them.
    """
    context = ssl.create_default_context(cadata=ca)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
