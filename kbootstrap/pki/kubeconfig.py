"""Rendering of kubeconfig files, and parsing of their embedded credentials."""

import base64
import binascii
import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, field

_EMBEDDED = re.compile(rb'^ +(server|[a-z-]+-data): "?([^"\s]+)"?$', re.MULTILINE)


@dataclass(frozen=True, slots=True)
class KubeconfigCredentials:
    """The values embedded in a kubeconfig; missing ones are empty."""

    server: str
    ca: bytes
    certificate: bytes
    key: bytes = field(repr=False)


def kubeconfig_text(
    *,
    server_url: str,
    cluster_name: str,
    user: str,
    ca: bytes,
    certificate: bytes,
    key: bytes,
    entry: str | None = None,
    namespaces: Sequence[str] = (),
    as_groups: Sequence[str] | None = None,
) -> str:
    """Render a kubeconfig for one cluster. `ca` (the CA certificate), `certificate` and `key` are PEM.

    `entry` is the name of the user entry and defaults to `user`. Each of the `namespaces` gets a context; the first is
    the current context. With `as_groups`, even if empty, clients impersonate `user` and those groups. Values are quoted
    as JSON, which is valid YAML. The output is deterministic.
    """
    cluster, name, context = (json.dumps(text) for text in (cluster_name, entry or user, f"{user}@{cluster_name}"))
    first, *others = namespaces or (None,)
    contexts = {f"{user}@{cluster_name}": first, **{f"{user}@{cluster_name}/{other}": other for other in others}}
    impersonation = {} if as_groups is None else {"as": user, "as-groups": list(as_groups)}
    extra = "".join(f"      {key}: {json.dumps(value, ensure_ascii=False)}\n" for key, value in impersonation.items())
    return f"""\
apiVersion: v1
kind: Config
clusters:
  - name: {cluster}
    cluster:
      server: {json.dumps(server_url)}
      certificate-authority-data: {base64.b64encode(ca).decode()}
users:
  - name: {name}
    user:
      client-certificate-data: {base64.b64encode(certificate).decode()}
      client-key-data: {base64.b64encode(key).decode()}
{extra}contexts:
{"".join(_context(title, cluster, name, default) for title, default in contexts.items())}current-context: {context}
"""


def _context(title: str, cluster: str, user: str, namespace: str | None) -> str:
    """Render an entry of a kubeconfig's `contexts`; `cluster` and `user` are already quoted."""
    lines = [f"  - name: {json.dumps(title)}", "    context:", f"      cluster: {cluster}", f"      user: {user}"]
    if namespace is not None:
        lines.append(f"      namespace: {json.dumps(namespace)}")
    return "\n".join((*lines, ""))


def parse_credentials(text: bytes) -> KubeconfigCredentials:
    """Extract the credentials from a kubeconfig with one context. Unreadable values are returned as empty."""
    values = {name.decode(): value for name, value in _EMBEDDED.findall(text)}
    return KubeconfigCredentials(
        server=values.get("server", b"").decode(errors="replace"),
        ca=_decoded(values.get("certificate-authority-data", b"")),
        certificate=_decoded(values.get("client-certificate-data", b"")),
        key=_decoded(values.get("client-key-data", b"")),
    )


def _decoded(text: bytes) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except binascii.Error:
        return b""
