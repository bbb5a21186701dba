"""Reads and writes Kubernetes objects as plain JSON through the official client."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.private import private_folder
from kbootstrap.verify.support.api import SERVER_NAME, USER, ApiAccess

if TYPE_CHECKING:
    from kubernetes.client import ApiClient

REQUEST_SECONDS = 10.0
"""Timeout for a response, before the inventory's timeout scale."""

NOT_FOUND = 404

Object = dict[str, Any]


class ApiRefused(CommandFailed):
    """The API returned an error status."""

    def __init__(self, method: str, path: str, status: int, body: str) -> None:
        super().__init__(f"the API returned {status}: {_message(body)}", command=f"{method} {path}")
        self.status = status


@dataclass(frozen=True, slots=True)
class Kube:
    """An API client. Raises ApiRefused for an error response, and Unreachable if there is no response."""

    client: "ApiClient"
    seconds: float = REQUEST_SECONDS
    """Timeout for each response."""
    headers: Mapping[str, str] = field(default_factory=dict)

    def impersonating(self, group: str) -> "Kube":
        """The API with the permissions of a member of `group`."""
        return replace(self, headers={"Impersonate-User": f"{USER.common_name}-member", "Impersonate-Group": group})

    def get(self, path: str, **query: str) -> Object:
        return self._object("GET", path, query=query)

    def items(self, path: str, **query: str) -> list[Object]:
        """Get the items of a list."""
        found: list[Object] = self.get(path, **query)["items"]
        return found

    def create(self, path: str, body: Object) -> Object:
        return self._object("POST", path, body=body)

    def delete(self, path: str) -> None:
        self._request("DELETE", path)

    def text(self, path: str) -> str:
        """Get a response that is not JSON, such as a log."""
        return self._request("GET", path)

    def run(self, namespace: str, pod: str, command: Sequence[str]) -> str:
        """Run a command in a pod and describe the result: `exit code 0`, followed by any output."""
        from kubernetes.client.exceptions import ApiException  # noqa: PLC0415
        from kubernetes.stream import ws_client  # noqa: PLC0415 - the typed API would import for a second more

        path = f"/api/v1/namespaces/{namespace}/pods/{pod}/exec"
        try:
            session: Any = ws_client.websocket_call(  # type: ignore[no-untyped-call]
                self.client.configuration,
                "GET",
                f"{self.client.configuration.host}{path}",
                query_params=[("command", list(command)), ("stdout", "true"), ("stderr", "true")],
                headers={"sec-websocket-protocol": ws_client.V4_CHANNEL_PROTOCOL},
                _preload_content=False,
            )
            session.run_forever(timeout=self.seconds)
        except ApiException as error:
            raise CommandFailed(f"the API refused the request: {error.reason}", command=f"GET {path}") from error
        ended = f"timed out after {self.seconds:.0f} s" if session.is_open() else f"exit code {session.returncode}"
        return ": ".join(part for part in (ended, str(session.read_all()).strip()) if part)

    def _object(
        self, method: str, path: str, body: Object | None = None, query: Mapping[str, str] | None = None
    ) -> Object:
        found: Object = json.loads(self._request(method, path, body, query))
        return found

    def _request(
        self, method: str, path: str, body: Object | None = None, query: Mapping[str, str] | None = None
    ) -> str:
        from urllib3.exceptions import HTTPError  # noqa: PLC0415 - comes with the client

        url = f"{self.client.configuration.host}{path}{'?' + urlencode(query) if query else ''}"
        headers = {"Accept": "application/json, */*", "Content-Type": "application/json", **self.headers}
        try:
            response: Any = self.client.call_api(method, url, headers, body, _request_timeout=self.seconds)
            content: str = response.read().decode(errors="replace")
        except HTTPError as error:
            raise Unreachable(f"the API does not respond: {error}", command=f"{method} {path}") from error
        if response.status >= 400:
            raise ApiRefused(method, path, response.status, content)
        return content


@contextmanager
def opened(access: ApiAccess, scale: float = 1.0) -> Iterator[Kube]:
    """Open an API client with `access`. The client library is imported lazily, because that takes half a second."""
    from kubernetes.client import ApiClient, Configuration  # noqa: PLC0415

    with private_folder() as directory:
        configuration = Configuration()
        configuration.host = f"https://127.0.0.1:{access.port}"
        configuration.tls_server_name = SERVER_NAME
        configuration.ssl_ca_cert = _write_private(directory / "ca.crt", access.authority)
        configuration.cert_file = _write_private(directory / "client.crt", access.certificate)
        configuration.key_file = _write_private(directory / "client.key", access.key)
        # The tunnel starts on this machine, so bypass any proxy in the environment. The client's websockets honor
        # no_proxy only if a proxy is set, so set a dummy one.
        configuration.proxy, configuration.no_proxy = "http://127.0.0.1:1", "127.0.0.1"
        configuration.retries = False
        with ApiClient(configuration) as client:
            yield Kube(client, REQUEST_SECONDS * scale)


def _write_private(path: Path, content: bytes) -> str:
    path.touch(mode=0o600)
    path.write_bytes(content)
    return str(path)


def _message(body: str) -> str:
    try:
        return str(json.loads(body)["message"])
    except (ValueError, KeyError, TypeError):
        return body.strip()[:200]


def why_unready(item: Object) -> str:
    """The message of an object's Ready condition; empty if the object is Ready."""
    conditions = {condition["type"]: condition for condition in item.get("status", {}).get("conditions", ())}
    ready = conditions.get("Ready", {"status": "Unknown", "message": "no controller has reconciled it yet"})
    return "" if ready["status"] == "True" else str(ready["message"])
