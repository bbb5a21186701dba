"""TLS client contexts that follow their files."""

from __future__ import annotations

import os
import ssl

_PARTIAL_CHAIN = 0x80000
"""OpenSSL's flag to trust an intermediate CA without its root, as Go does. Python names it only since 3.10."""


class Tls:
    """Verifies servers with the file `ca`, if there is one. `client` has the paths of a certificate and its key."""

    def __init__(self, ca: str = "", client: tuple[str, ...] = ()) -> None:
        self._ca, self._client = ca, client
        self._context: ssl.SSLContext | None = None
        self._version: object = None

    def context(self) -> ssl.SSLContext:
        """Return the context for a new connection, reloaded if a file has changed. Raises OSError."""
        stats = (os.stat(path) for path in (self._ca, *self._client) if path)
        version = [(stat.st_ino, stat.st_size, stat.st_ctime_ns) for stat in stats]
        if self._context is None or version != self._version:
            self._context, self._version = self._load(), version
        return self._context

    def _load(self) -> ssl.SSLContext:
        # Not `create_default_context`: since Python 3.13, it rejects CAs that Kubernetes accepts.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self._ca:
            context.load_verify_locations(self._ca)
            context.verify_flags |= _PARTIAL_CHAIN
        else:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if self._client:
            context.load_cert_chain(*self._client)
        return context
