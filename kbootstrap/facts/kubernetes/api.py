"""Kubernetes API requests from a control-plane host. They use curl, which starts ten times faster than kubectl."""

import base64
import gzip
import json
import re
import shlex
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.curl import CURL
from kbootstrap.facts.fact import scaled
from kbootstrap.pki.paths import CA_CERTIFICATE, KUBERNETES

ADMIN_CONF = KUBERNETES / "admin.conf"
"""The admin kubeconfig on a control-plane host."""

KUBELET_CONF = KUBERNETES / "kubelet.conf"
"""The kubelet's kubeconfig, which can read its own Node."""

NODES = "/api/v1/nodes"

LOCAL_SERVER = (
    f"[ ! -e {KUBERNETES}/manifests/kube-apiserver.yaml ] ||"
    f" server=$(sed -n 's/^ *server: //p' {KUBERNETES}/scheduler.conf | tr -d '\"')"
)

REQUEST_TIMEOUT = 10
"""Default timeout for all requests of one call together."""

AS_TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
"""The table that `kubectl get` prints, as JSON: one row of `cells` per object."""
AS_DISCOVERY = ",".join(
    f"application/json;as=APIGroupDiscoveryList;g=apidiscovery.k8s.io;v={version}" for version in ("v2", "v2beta1")
)
"""All groups with their versions and kinds in one response. Kubernetes 1.29 has only v2beta1, with the same fields."""


_K8S_IO_GROUPS = (
    "admissionregistration apiextensions apiregistration certificates coordination discovery events"
    " flowcontrol.apiserver networking node rbac.authorization resource scheduling storage storagemigration"
)
_BUILTIN_GROUPS = {"", "apps", "autoscaling", "batch", "policy", *(f"{name}.k8s.io" for name in _K8S_IO_GROUPS.split())}
"""The built-in API groups, whose objects every apiserver stores."""

_RESPONSE_START = re.compile(r'\{"(?:kind|apiVersion)":')
"""The start of a response. A nested object can match too, but it ends before the line does."""
_DECODER = json.JSONDecoder()

TRIES = 3
"""Attempts for a retried request. An apiserver briefly rejects requests after startup or during an etcd election."""


def request_script(
    queries: Sequence[str],
    accept: str = "application/json",
    kubeconfig: PurePosixPath = ADMIN_CONF,
    *,
    retry: bool = False,
    seconds: int = REQUEST_TIMEOUT,
    local: bool = False,
    options: str = "",
) -> str:
    """Return a script that prints the response to each query (a path with optional parameters) as one JSON line.

    The script fails if no apiserver responds. With `retry`, curl retries every second, and prints the bodies of the
    failed attempts first, on the same line. All requests together time out after `seconds` times `timeouts.scale`.
    With `local`, they go to the host's own apiserver also under kubeadm, whose admin.conf names the load balancer.
    `options` are further arguments of curl.
    """
    limit = scaled(seconds)
    retries = retry_options(limit) if retry else ""
    # The apiserver pretty-prints by default when the client is curl.
    compact = (with_parameter(query, "pretty=0") for query in queries)
    urls = " ".join(f'"$server"{shlex.quote(query)}' for query in compact)
    request = " ".join(filter(None, (f"timeout {limit} {CURL}{retries}", access_options(accept), options, urls)))
    return with_credentials(f"{LOCAL_SERVER}\n{request}" if local else request, kubeconfig)


def retry_options(limit: str) -> str:
    """Return curl's options to retry for up to `limit` seconds, after a leading space."""
    return f" --retry {TRIES - 1} --retry-all-errors --retry-delay 1 --retry-max-time {limit}"


def access_options(accept: str) -> str:
    """Return curl's options for a request within `with_credentials`."""
    return f"--header {shlex.quote(f'Accept: {accept}')} --cacert {CA_CERTIFICATE} --cert /dev/fd/3"


def compressed(script: str) -> str:
    """Return a script that prints another's output compressed, for lists that can be long."""
    return f"(\n{script}) | gzip -1 | base64"


def decompressed(output: bytes) -> bytes:
    """Return the output of the script inside `compressed`; empty if it is cut off."""
    try:
        return gzip.decompress(base64.b64decode(output))
    except (ValueError, OSError, EOFError, zlib.error):
        return b""


def with_parameter(query: str, parameter: str) -> str:
    """Append `NAME=VALUE` to a path that may have parameters already."""
    return f"{query}{'&' if '?' in query else '?'}{parameter}"


def with_credentials(command: str, kubeconfig: PurePosixPath = ADMIN_CONF) -> str:
    """Return a script that runs a command with the API URL in `$server` and the client credentials in /dev/fd/3.

    The certificate and key are in an unlinked in-memory file. A pipe can be read only once, but curl rereads the key
    for every connection, and an apiserver may close a connection after any response (--goaway-chance).
    """
    return f"""\
of() {{ sed -n 's/^ *'"$1"': "\\{{0,1\\}}\\([^"]*\\)"\\{{0,1\\}}$/\\1/p' {kubeconfig}; }}
server=$(of server) && [ -n "$server" ] || exit 1
key=$(mktemp /dev/shm/kbootstrap.XXXXXXXX) || exit 1
{{
  rm "$key"
  {{ of client-certificate-data | base64 -d; of client-key-data | base64 -d; }} >&3
  {command}
}} 3<>"$key"
"""


def parse_responses(output: bytes) -> Iterator[Mapping[str, Any]]:
    """Yield each complete API response in the output of `request_script`, skipping errors (Status objects)."""
    for line in output.splitlines(keepends=True):
        response = last_json(line.decode(errors="replace"))
        if isinstance(response, dict) and response.get("kind") != "Status":
            yield response


def last_json(line: str) -> object:
    """Return the JSON value at the end of a line. It may follow a partial response that curl printed before a retry."""
    text = line.strip()
    retries = _RESPONSE_START.finditer(text, 1) if line.endswith("\n") else ()
    for start in (0, *(match.start() for match in retries)):
        with suppress(ValueError):
            response, end = _DECODER.raw_decode(text, start)
            if end == len(text):
                return response
    return None


def items(response: Mapping[str, Any]) -> Sequence[Mapping[str, Any]]:
    """Return the items of a list response; they may be null if the list is empty."""
    return response.get("items") or ()


def conditions(item: Mapping[str, Any]) -> dict[str, Mapping[str, str]]:
    """Return an object's conditions by type."""
    return {condition["type"]: condition for condition in item.get("status", {}).get("conditions") or ()}


def all_items(output: bytes) -> list[Mapping[str, Any]]:
    """Return the items of all list responses in the output."""
    return [item for response in parse_responses(output) for item in items(response)]


def is_builtin(api_version: str) -> bool:
    """Return whether an API version belongs to a built-in group."""
    return api_version.rpartition("/")[0] in _BUILTIN_GROUPS


def list_path(api_version: str, kind: str) -> str:
    """Return the API path that lists all objects of a built-in kind."""
    base = "/api/v1" if api_version == "v1" else f"/apis/{api_version}"
    return f"{base}/{_plural(kind.lower())}"


def _plural(kind: str) -> str:
    """Return the resource name that API paths use for a built-in kind."""
    if kind == "endpoints":
        return kind
    if kind.endswith("s"):
        return f"{kind}es"
    return f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}s"
