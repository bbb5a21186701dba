"""Reads and writes Kubernetes objects as plain JSON, and runs commands in pods."""

import json
import socket
import ssl
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import cast
from urllib.parse import urlencode

import websocket

from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.facts.kubernetes.api import AS_TABLE
from kbootstrap.probes.api import REQUEST_SECONDS, ApiError, Object
from kbootstrap.probes.http.tls import tls_context
from kbootstrap.verify.support.api import USER, ApiAccess

__all__ = ["Kube", "Object", "conditions", "create_client", "is_ready", "unready_reason"]

LOOPBACK = "127.0.0.1"

EXEC_PROTOCOL = "v4.channel.k8s.io"
"""Each message begins with the number of its channel: 1 is stdout, 2 is stderr, and 3 has the final Status."""
STATUS_CHANNEL = b"\x03"


class ApiRefused(ApiError):
    """An apiserver's error response to a request of `verify`; a subclass so that `--json` shows its own type."""


@dataclass(frozen=True, slots=True)
class Kube:
    """An API client that never retries. Raises ApiError for an error response, and Unreachable if there is none."""

    access: ApiAccess
    tls: ssl.SSLContext
    seconds: float
    """Timeout for each response."""
    headers: Mapping[str, str] = field(default_factory=dict)

    def impersonating(self, group: str) -> "Kube":
        """Return a copy of this client that impersonates a member of `group`."""
        return replace(self, headers={"Impersonate-User": f"{USER.common_name}-member", "Impersonate-Group": group})

    def get(self, path: str, **query: str) -> Object:
        return cast(Object, json.loads(self.text(f"{path}?{urlencode(query)}" if query else path)))

    def items(self, path: str, **query: str) -> list[Object]:
        """Return the items of the API list at `path`."""
        return list(self.get(path, **query)["items"])

    def rows(self, path: str) -> list[list[str]]:
        """Return the rows that `kubectl get` prints for the API list at `path`: far smaller than its items."""
        table = replace(self, headers={**self.headers, "Accept": AS_TABLE}).get(path, includeObject="None")
        return [row["cells"] for row in table["rows"] or ()]

    def create(self, path: str, body: Object) -> Object:
        return cast(Object, json.loads(self._request("POST", path, json.dumps(body))))

    def delete(self, path: str) -> None:
        self._request("DELETE", path)

    def text(self, path: str) -> str:
        """Get a response that is not JSON, such as a log."""
        return self._request("GET", path)

    def run(self, namespace: str, pod: str, command: Sequence[str]) -> str:
        """Run a command in a pod and describe the result: `exit code 0`, followed by any output.

        Raises CommandFailed if the command cannot be started.
        """
        path = f"/api/v1/namespaces/{namespace}/pods/{pod}/exec"
        query = urlencode({"command": command, "stdout": "true", "stderr": "true"}, doseq=True)
        request, url = f"GET {path}", f"wss://{LOOPBACK}:{self.access.port}{path}?{query}"
        with self._connect(request) as sock:
            try:
                session = websocket.create_connection(
                    url, self.seconds, socket=sock, header=dict(self.headers), subprotocols=[EXEC_PROTOCOL]
                )
            except websocket.WebSocketBadStatusException as error:
                raise ApiRefused(request, error.status_code, error.resp_body or b"") from error
            with closing(session):
                status, output = _read_exec_result(session, self.seconds)
        ended = f"exit code {_exit_code(status, request)}" if status else f"timed out after {self.seconds:.0f} s"
        return f"{ended}: {output}" if output else ended

    def _request(self, method: str, path: str, body: str | None = None) -> str:
        headers = {"Accept": "application/json, */*", "Content-Type": "application/json", **self.headers}
        connection = HTTPConnection(LOOPBACK, self.access.port)
        with self._connect(f"{method} {path}") as connection.sock:
            connection.request(method, path, body, {"User-Agent": USER.common_name, **headers})
            with connection.getresponse() as response:
                content = response.read()
        if response.status >= HTTPStatus.BAD_REQUEST:
            raise ApiRefused(f"{method} {path}", response.status, content)
        return content.decode(errors="replace")

    @contextmanager
    def _connect(self, request: str) -> Iterator[ssl.SSLSocket]:
        """Open a TLS connection through the tunnel, and convert network errors during its use to Unreachable."""
        try:
            with (
                socket.create_connection((LOOPBACK, self.access.port), self.seconds) as plain,
                self.tls.wrap_socket(plain, server_hostname=self.access.credentials.server_name) as sock,
            ):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
                yield sock
        except (OSError, HTTPException, websocket.WebSocketException) as error:
            raise Unreachable(f"the API does not respond: {error}", command=request) from error


def create_client(access: ApiAccess, scale: float = 1.0) -> Kube:
    """Create an API client whose timeout is multiplied by `scale`."""
    return Kube(access, tls_context(access.credentials), REQUEST_SECONDS * scale)


def _read_exec_result(session: websocket.WebSocket, seconds: float) -> tuple[Object | None, str]:
    """Read a pod exec session: return its final Status object (None on timeout) and the command's output."""
    deadline, status, output = time.monotonic() + seconds, None, b""
    while status is None and (left := deadline - time.monotonic()) > 0:
        session.settimeout(left)
        try:
            opcode, message = session.recv_data()
        except websocket.WebSocketTimeoutException:
            break
        if opcode == websocket.ABNF.OPCODE_CLOSE:
            raise ConnectionError("the connection was closed before the command ended in the pod")
        if message.startswith(STATUS_CHANNEL):
            status = json.loads(message[1:])
        else:
            output += message[1:]
    return status, output.decode(errors="replace").strip()


def _exit_code(status: Object, request: str) -> str:
    if status["status"] == "Success":
        return "0"
    for cause in status.get("details", {}).get("causes", ()):
        if cause.get("reason") == "ExitCode":
            return str(cause["message"])
    raise CommandFailed(f"in the pod, the command could not be run: {status.get('message')}", command=request)


def conditions(item: Object) -> dict[str, Object]:
    """An object's status conditions, by type."""
    return {condition["type"]: condition for condition in item.get("status", {}).get("conditions", ())}


def unready_reason(item: Object) -> str:
    """The message of an object's Ready condition; empty if the object is Ready."""
    ready = conditions(item).get("Ready", {"status": "Unknown", "message": "no controller has reconciled it yet"})
    return "" if ready["status"] == "True" else ready.get("message") or "it is not ready"


def is_ready(item: Object) -> bool:
    """Whether an object is Ready."""
    return not unready_reason(item)
