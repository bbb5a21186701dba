"""The API client of `verify`, which also runs commands in pods, and the readiness of objects."""

import json
import time
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from urllib.parse import urlencode

import websocket

from kbootstrap.errors import CommandFailed
from kbootstrap.facts.kubernetes.api import conditions
from kbootstrap.kube.client import REQUEST_SECONDS, ApiError, Client, Object
from kbootstrap.kube.requests import AS_TABLE
from kbootstrap.verify.support.api import USER, ApiAccess

__all__ = ["Kube", "Object", "conditions", "create_client", "is_ready", "unready_reason"]

EXEC_PROTOCOL = "v4.channel.k8s.io"
"""Each message begins with the number of its channel: 1 is stdout, 2 is stderr, and 3 has the final Status."""
STATUS_CHANNEL = b"\x03"


class ApiRefused(ApiError):
    """An apiserver's error response to a request of `verify`; a subclass so that `--json` shows its own type."""


class Kube(Client):
    """The API client of `verify`. It never retries, because a failed request is a finding."""

    error_type = ApiRefused
    api_name = "the API"

    def impersonating(self, group: str) -> Kube:
        """Return a copy of this client that impersonates a member of `group`."""
        return replace(self, headers={"Impersonate-User": f"{USER.common_name}-member", "Impersonate-Group": group})

    def items(self, path: str, **query: str) -> list[Object]:
        """Return the items of the API list at `path`."""
        return list(self.get(path, **query)["items"])

    def rows(self, path: str) -> list[list[str]]:
        """Return the rows that `kubectl get` prints for the API list at `path`: far smaller than its items."""
        table = self.send("GET", f"{path}?includeObject=None", accept=AS_TABLE)
        return [row["cells"] for row in table["rows"] or ()]

    def run(self, namespace: str, pod: str, command: Sequence[str]) -> str:
        """Run a command in a pod and describe the result: `exit code 0`, followed by any output.

        Raises CommandFailed if the command cannot be started.
        """
        path = f"/api/v1/namespaces/{namespace}/pods/{pod}/exec"
        query = urlencode({"command": command, "stdout": "true", "stderr": "true"}, doseq=True)
        request, url = f"GET {path}", f"wss://{self.access.host}:{self.access.port}{path}?{query}"
        try:
            with self._connect() as sock:
                session = websocket.create_connection(
                    url, self.timeout, socket=sock, header=dict(self.headers), subprotocols=[EXEC_PROTOCOL]
                )
                with closing(session):
                    status, output = _read_exec_result(session, self.timeout)
        except websocket.WebSocketBadStatusException as error:
            raise ApiRefused(request, error.status_code, error.resp_body or b"") from error
        except (OSError, websocket.WebSocketException) as error:
            raise self._unreachable(request, error) from error
        ended = f"exit code {_exit_code(status, request)}" if status else f"timed out after {self.timeout:.0f} s"
        return f"{ended}: {output}" if output else ended


def create_client(access: ApiAccess, scale: float = 1.0) -> Kube:
    """Create an API client whose timeout is multiplied by `scale`."""
    return Kube(access, USER.common_name, REQUEST_SECONDS * scale)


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


def unready_reason(item: Object) -> str:
    """The message of an object's Ready condition; empty if the object is Ready."""
    ready = conditions(item).get("Ready", {"status": "Unknown", "message": "no controller has reconciled it yet"})
    return "" if ready["status"] == "True" else ready.get("message") or "it is not ready"


def is_ready(item: Object) -> bool:
    """Whether an object is Ready."""
    return not unready_reason(item)
