"""Rewriting of the objects in etcd that an old key encrypted."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple
from urllib.parse import quote as url_quote

from kbootstrap.errors import CheckFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.api import is_builtin
from kbootstrap.facts.kubernetes.discovery import Resource, Resources
from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.operations.rotation.api import RESUME_HINT, RotationHosts
from kbootstrap.pki.encryption import IDENTITY, Encryption, Provider, Providers
from kbootstrap.shell import Script, joined, sh

_PREFIX = "/registry/"
_ALWAYS_THERE = f"{_PREFIX}namespaces/kube-system"
_GET = etcdctl_command(OWN.etcdctl, "get", seconds=60)
_PAGE = 200
"""Keys per request: at most 300 MB."""
_HEADER = "k8s:enc:"
_FAILED = f"{_HEADER}failed:v0:failed:"
_KEYS_AND_HEADERS = sh(t"LC_ALL=C grep -aoE '^({_PREFIX}.*|{_HEADER}[a-z]+:v[0-9]:[^:]+:)'")
"""A filter on the host, unlike for other responses: the values may be Secrets in plain text, and gigabytes."""
_ROUNDS = 3

_SPECIAL_PREFIXES = {
    "nodes": "minions",
    "services": "services/specs",
    "endpoints": "services/endpoints",
    "replicationcontrollers": "controllers",
    "ingresses": "ingress",
}
"""Built-in resources that etcd stores under another name (kube-apiserver, SpecialDefaultResourcePrefixes)."""


class StoredObject(NamedTuple):
    """An object's `resource`, as an EncryptionConfiguration names it, and its API path."""

    resource: str
    path: str


def reencrypt(hosts: RotationHosts, config: Encryption, key: Provider, former_plugins: Providers = ()) -> int:
    """Rewrite the objects that another key than `key` or a former plugin encrypted, or that lack their encryption.

    Return their number. An empty patch suffices, as the apiserver stores a value again if its key is not the first.
    Raises CheckFailed if etcd still has such a value, since dropping its key would lose it.
    """
    old = {
        header(provider)
        for providers in config.rules.values()
        for provider in providers
        if provider.secret and provider != key
    }
    old.update(map(header, former_plugins))
    prefixes, rewritten = _read_prefixes(hosts), set[str]()
    stored = stored_headers(hosts)
    for _ in range(_ROUNDS):
        stale = [
            location.path
            for name, begins in stored.items()
            if (location := locate(name, prefixes))
            and (begins in old or (not begins and config.providers(location.resource)[0] != IDENTITY))
        ]
        if not stale:
            break
        hosts.patch(stale, {})
        rewritten.update(stale)
        stored = stored_headers(hosts)
    if remaining := [name for name, begins in stored.items() if begins in old]:
        raise CheckFailed(
            f"the old encryption key is kept, because {len(remaining)} of etcd's values could not be rewritten",
            output="\n".join(remaining),
            hint="`kubectl patch RESOURCE NAME --type=merge --patch={}` shows why, such as an admission webhook",
        )
    return len(rewritten)


def refresh_kms_values(hosts: RotationHosts, config: Encryption) -> Sequence[str]:
    """Rewrite the objects that a KMS encrypted with an earlier version of its key. Return those that were refused.

    The headers do not tell them apart, so all get the empty patch: the apiserver compares the key's ID.
    """
    current = {header(writer) for writer, *_ in config.rules.values() if writer.kms}
    if not current:
        return ()
    prefixes = _read_prefixes(hosts)
    objects = (locate(name, prefixes) for name, begins in stored_headers(hosts).items() if begins in current)
    return hosts.patch([location.path for location in objects if location], {})


def _read_prefixes(hosts: RotationHosts) -> dict[str, tuple[str, Resource]]:
    resources = read_facts(hosts.control_plane, (Resources(),))[Resources()]
    if resources is None:
        raise CheckFailed("the API does not respond", hint=RESUME_HINT)
    return etcd_prefixes(resources)


def header(key: Provider) -> str:
    """How the values that a key encrypted begin."""
    return f"{_HEADER}{key.kind}:{key.api_version}:{key.name}:"


def stored_headers(hosts: RotationHosts) -> dict[str, str]:
    """Return the encryption header of each value in etcd, by key; empty for plain text. No value leaves the host."""
    failure = "etcd's data cannot be read"
    keys = hosts.output(hosts.etcd, sh(t"{_GET} --prefix --keys-only {_PREFIX}"), failure).split("\n\n")
    if _ALWAYS_THERE not in keys:
        raise CheckFailed(f"etcd has no cluster under {_PREFIX}", hint="`rotate encryption` needs that etcd prefix")
    bounds = [_PREFIX, *keys[_PAGE::_PAGE], f"{_PREFIX[:-1]}0"]
    requests = (sh(t"{_GET} {first} {end} || printf '\\n{_FAILED}\\n'") for first, end in pairwise(bounds))
    lines = hosts.output(hosts.etcd, joined((Script("{"), *requests, sh(t"}} | {_KEYS_AND_HEADERS}"))), failure).split(
        "\n"
    )
    if _FAILED in lines:
        raise CheckFailed(failure, host=hosts.etcd.name, hint=RESUME_HINT)
    known = set(keys)  # a plain-text value may have lines that look like keys
    return {
        line: following if following.startswith(_HEADER) else ""
        for line, following in pairwise([*lines, ""])
        if line in known
    }


def etcd_prefixes(resources: Mapping[tuple[str, str], Resource]) -> dict[str, tuple[str, Resource]]:
    """Return each resource and its group, by the prefixes under which etcd may store its objects."""
    prefixes: dict[str, tuple[str, Resource]] = {}
    for (group, _), resource in sorted(resources.items()):
        prefixes[f"{group}/{resource.plural}"] = (group, resource)
        if is_builtin(f"{group}/v1"):
            prefixes.setdefault(_SPECIAL_PREFIXES.get(resource.plural, resource.plural), (group, resource))
    return prefixes


def locate(key: str, prefixes: Mapping[str, tuple[str, Resource]]) -> StoredObject | None:
    """Return the object that an etcd key stores; None if the API does not serve it."""
    parts = key.removeprefix(_PREFIX).split("/")
    length = next((length for length in (2, 1) if "/".join(parts[:length]) in prefixes), None)
    if length is None:
        return None
    group, resource = prefixes["/".join(parts[:length])]
    names = parts[length:]
    if len(names) != 1 + resource.namespaced:
        return None
    path = f"{resource.path(group, namespace=names[0])}/{url_quote(names[-1], safe='')}"
    return StoredObject(f"{resource.plural}.{group}".rstrip("."), path)
