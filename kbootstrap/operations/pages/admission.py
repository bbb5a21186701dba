"""Which requests `open` forwards: those of its own user, unless another site has made the browser send them.

No secret is in the address or in a cookie, so the links in alerts work, and nothing leaks to another local port.
"""

import re
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field

from kbootstrap.components.store_auth import HEADER, bearer
from kbootstrap.operations.pages.owner import is_own

HEAD_SECONDS = 60.0
MAX_HEAD_BYTES = 2**20
_END = b"\r\n\r\n"
_LOCAL_HOST = r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?"
"""With any port and address family, which a further `ssh -L` may change."""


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
