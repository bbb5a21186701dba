"""Asking the API from a control-plane host with curl: kubectl takes ten times as much to start."""

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.curl import CURL
from kbootstrap.facts.fact import scaled
from kbootstrap.pki.paths import CA_CERTIFICATE, KUBERNETES

ADMIN_CONF = KUBERNETES / "admin.conf"
"""The kubeconfig of a control-plane host's administrator."""

KUBELET_CONF = KUBERNETES / "kubelet.conf"
"""That of a node's kubelet, which may read its own node."""

ANSWER_SECONDS = 10
"""For all answers together, where nothing else is said."""

AS_TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
"""What `kubectl get` prints, as JSON: a line of `cells` for each object."""
AS_DISCOVERY = "application/json;as=APIGroupDiscoveryList;g=apidiscovery.k8s.io;v=v2"
"""All groups with their versions and kinds in one response."""


_OWN_GROUPS = frozenset(
    (
        *("", "apps", "autoscaling", "batch", "policy"),
        *(
            f"{name}.k8s.io"
            for name in (
                *("admissionregistration", "apiextensions", "apiregistration", "certificates", "coordination"),
                *("discovery", "events", "flowcontrol.apiserver", "networking", "node", "rbac.authorization"),
                *("resource", "scheduling", "storage", "storagemigration"),
            )
        ),
    )
)
"""The API groups whose objects every apiserver stores, whatever was installed."""

_ANSWER = re.compile(r'\{"(?:kind|apiVersion)":')
"""How one begins. What begins like that inside of a whole one ends before the line does."""
_DECODER = json.JSONDecoder()

TRIES = 3
"""Of a patient question. An apiserver that has just started, or whose etcd elects a leader, says no for a moment."""


def ask(
    queries: Sequence[str],
    accept: str = "application/json",
    kubeconfig: PurePosixPath = ADMIN_CONF,
    *,
    patient: bool = False,
    seconds: int = ANSWER_SECONDS,
) -> str:
    """Shell that prints what the API answers to each query (a path, perhaps with parameters), as a line of JSON.

    Fails when no apiserver answers. A `patient` one asks again, a second later: refusals that pass are printed as
    well. All answers together may take so many `seconds`, scaled; curl's own limit would be for each.
    """
    limit = scaled(seconds)
    again = f" --retry {TRIES - 1} --retry-all-errors --retry-delay 1 --retry-max-time {limit}" if patient else ""
    urls = " ".join(f'"$server"{shlex.quote(_compact(query))}' for query in queries)
    options = f"--header {shlex.quote(f'Accept: {accept}')} --cacert {CA_CERTIFICATE} --cert /dev/fd/3"
    return with_credentials(f"timeout {limit} {CURL}{again} {options} {urls}", kubeconfig)


def with_credentials(command: str, kubeconfig: PurePosixPath = ADMIN_CONF) -> str:
    """Shell that runs a command with the API's URL in `$server`, and the client's certificate and key in /dev/fd/3.

    The key is in memory, in a file without a name: curl reads it again for every connection, which a pipe would allow
    once, and an apiserver may end a connection after any response (--goaway-chance).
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


def _compact(query: str) -> str:
    """Without this the apiserver breaks lines for curl, and only for curl."""
    return f"{query}{'&' if '?' in query else '?'}pretty=0"


def answers(output: bytes) -> Iterator[Mapping[str, Any]]:
    """Each answer that came whole; refusals are none."""
    for line in output.splitlines(keepends=True):
        answer = last_json(line.decode(errors="replace"))
        if isinstance(answer, dict) and answer.get("kind") != "Status":
            yield answer


def last_json(line: str) -> object:
    """What a line ends with: before it, curl may have printed a part of an answer that broke off, and asked again."""
    text = line.strip()
    again = _ANSWER.finditer(text, 1) if line.endswith("\n") else ()
    for start in (0, *(match.start() for match in again)):
        with suppress(ValueError):
            answer, end = _DECODER.raw_decode(text, start)
            if end == len(text):
                return answer
    return None


def items(answer: Mapping[str, Any]) -> Sequence[Mapping[str, Any]]:
    """The objects of a list; those of an empty one may be null."""
    return answer.get("items") or ()


def is_own(api_version: str) -> bool:
    """Whether the kinds of a group and version are Kubernetes' own."""
    return api_version.rpartition("/")[0] in _OWN_GROUPS


def collection(api_version: str, kind: str) -> str:
    """The path of all objects of one of Kubernetes' own kinds."""
    base = "/api/v1" if api_version == "v1" else f"/apis/{api_version}"
    return f"{base}/{_plural(kind.lower())}"


def _plural(kind: str) -> str:
    """How Kubernetes' own kinds are called in paths."""
    if kind == "endpoints":
        return kind
    if kind.endswith("s"):
        return f"{kind}es"
    return f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}s"
