"""The EncryptionConfiguration of kube-apiserver, parsed and rendered.

Parsing rejects what the apiserver rejects (k8s.io/apiserver, validation_encryption.go), so that a file that would keep
the apiserver from starting is never copied to other hosts. Error messages never quote the file, which contains keys.
"""

import base64
import hashlib
import json
import secrets
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import date
from itertools import groupby
from typing import Any
from urllib.parse import unquote, urlsplit

import yaml

from kbootstrap.errors import PkiUnusable
from kbootstrap.pki import paths

SECRETS = "secrets"
_ALL = "*.*"
_HEADER = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
_OLD_HEADER = {"apiVersion": "v1", "kind": "EncryptionConfig"}
_KEY_BYTES = {"secretbox": (32,), "aescbc": (16, 24, 32), "aesgcm": (16, 24, 32)}
_INVALID = "the file is not a valid EncryptionConfiguration"
_KMS_FIELDS = {"apiVersion", "name", "cachesize", "endpoint", "timeout"}


@dataclass(frozen=True, slots=True)
class Provider:
    """An encryption-at-rest provider: one key, one KMS plugin, or `identity` (no encryption).

    A value that it encrypts is stored in etcd with the provider's kind and name as a prefix.
    """

    kind: str
    name: str = ""
    secret: str = field(default="", repr=False)
    kms: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    def __str__(self) -> str:
        return f"{self.kind} {self.name}".strip()

    @property
    def api_version(self) -> str:
        """The version in the prefix of its values, which for a KMS plugin is that of its API."""
        return str(self.kms.get("apiVersion") or "v1")

    @property
    def socket(self) -> str:
        """The path of a KMS plugin's socket. That of an abstract socket begins with `/@`."""
        return unquote(urlsplit(self.kms.get("endpoint", "")).path)


IDENTITY = Provider("identity")
Providers = tuple[Provider, ...]
"""The encryption providers of a resource. The first one encrypts; all decrypt."""


@dataclass(frozen=True, slots=True)
class Encryption:
    """An EncryptionConfiguration: providers by resource or wildcard. `source` is the parsed file, with comments."""

    rules: Mapping[str, Providers]
    source: bytes = field(default=b"", repr=False, compare=False)

    def providers(self, resource: str) -> Providers:
        """Return the encryption providers that the apiserver uses for a resource, taking wildcards into account."""
        patterns = (resource, f"*.{resource.partition('.')[2]}", _ALL)
        return next((self.rules[pattern] for pattern in patterns if pattern in self.rules), (IDENTITY,))

    def with_rules(self, rules: Mapping[str, Providers]) -> Encryption:
        """Return a copy with the providers of some resources replaced, or this object if nothing changes."""
        changed = {name: providers for name, providers in rules.items() if providers != self.providers(name)}
        return Encryption({**self.rules, **changed}) if changed else self

    def with_encryption(self, *, encrypt: bool) -> Encryption:
        """Return the configuration with Secret encryption on or off. Keys are kept to decrypt existing data."""
        now = self.providers(SECRETS)
        if (now[0] != IDENTITY) == encrypt:
            return self
        keys = tuple(provider for provider in now if provider != IDENTITY)
        return self.with_rules({SECRETS: (*keys, IDENTITY) if encrypt else (IDENTITY, *keys)})

    @property
    def plugins(self) -> Providers:
        """The KMS plugins. An apiserver is ready only while all of them are healthy, even those that only decrypt."""
        return tuple(
            dict.fromkeys(provider for providers in self.rules.values() for provider in providers if provider.kms)
        )

    @property
    def content(self) -> bytes:
        """The file for `--encryption-provider-config`. Raises PkiUnusable if the apiserver would reject it."""
        return self.source or _render(self.rules)

    @property
    def summary(self) -> str:
        """A line per resource with the key that encrypts it and those that only decrypt it, and one per plugin."""
        resources = (
            f"{resource}: written with {writer}" + (f"; also read: {', '.join(map(str, others))}" if others else "")
            for resource, (writer, *others) in self.rules.items()
        )
        return "\n".join((*resources, *(f"{plugin}: at {plugin.socket}" for plugin in self.plugins)))


def secretbox(secret: str) -> Provider:
    """Build a provider for a base64 secretbox key, named after its digest so that two keys never share a name."""
    return Provider("secretbox", f"key-{hashlib.sha256(secret.encode()).hexdigest()[:8]}", secret)


def ensure_key(config: Encryption | None = None) -> Encryption:
    """Return `config` (default: an empty EncryptionConfiguration), with a new key for Secrets if it has none."""
    config = config or Encryption({})
    if any(provider != IDENTITY for provider in config.providers(SECRETS)):
        return config
    return config.with_rules({SECRETS: (secretbox(new_secret()), IDENTITY)})


def new_secret() -> str:
    """Generate a secretbox key, in base64."""
    return base64.b64encode(secrets.token_bytes(_KEY_BYTES["secretbox"][0])).decode()


def parse_encryption(content: bytes) -> Encryption:
    """Parse an EncryptionConfiguration. Raises ValueError for a file that the apiserver would not start with."""
    try:
        document = _load_document(content)
        entries = document.pop("resources")
        if document not in (_HEADER, _OLD_HEADER) or not entries:
            raise ValueError(f"{_INVALID}: it needs apiVersion, kind and resources, and no other keys")
        rules: dict[str, Providers] = {}
        for entry in entries:
            _add_rule(rules, **entry)
    except yaml.YAMLError, RecursionError, LookupError, TypeError, AttributeError:
        raise ValueError(_INVALID) from None
    return Encryption(rules, content)


def _load_document(content: bytes) -> Any:  # noqa: ANN401 - any YAML value
    try:
        return json.loads(content)  # PyYAML rejects JSON that is indented with tabs
    except ValueError:
        return yaml.safe_load(content)


def _add_rule(rules: dict[str, Providers], resources: list[str], providers: list[dict[str, Any]]) -> None:
    parsed = tuple(provider for entry in providers for provider in _parse_providers(entry))
    if not (parsed and resources and isinstance(resources, list)):
        raise ValueError(f"{_INVALID}: each rule needs a list of resources and a provider")
    for resource in resources:
        if resource != resource.lower() or resource == "*":
            raise ValueError("a resource name in the EncryptionConfiguration has capital letters or is a bare `*`")
        if _ALL in rules or f"*.{resource.partition('.')[2]}" in rules:
            raise ValueError("a resource in the EncryptionConfiguration is masked by an earlier wildcard")
        rules[resource] = tuple(dict.fromkeys((*rules.get(resource, ()), *parsed)))


def _parse_providers(entry: Mapping[str, Any]) -> Iterator[Provider]:
    given = [(kind, settings) for kind, settings in entry.items() if settings is not None]
    if len(given) != 1:
        raise ValueError(f"{_INVALID}: each provider must have exactly one type")
    kind, settings = given[0]
    if kind == IDENTITY.kind and settings == {}:
        yield IDENTITY
    elif kind == "kms" and settings.keys() <= _KMS_FIELDS and settings["endpoint"].startswith("unix:"):
        yield Provider(kind, _parse_name(settings["name"]), kms=settings)
    elif settings.keys() == {"keys"} and settings["keys"]:
        yield from (_parse_key(kind, **key) for key in settings["keys"])
    else:
        raise ValueError(f"{_INVALID}: a provider has missing or unknown settings")


def _parse_name(name: object) -> str:
    if not (name and isinstance(name, str | date)):  # to the apiserver, an unquoted date is a string
        raise ValueError("the name of an encryption key or KMS provider is empty or not a string")
    return str(name)


def _parse_key(kind: str, name: object, secret: str) -> Provider:
    secret = secret.replace("\n", "").replace("\r", "")
    try:
        size = len(base64.b64decode(secret, validate=True))
    except ValueError:
        raise ValueError("the secret of an encryption key is not base64") from None
    if size not in _KEY_BYTES[kind]:
        raise ValueError(f"an encryption key has {size} bytes, which is not a valid length for {kind}")
    return Provider(kind, _parse_name(name), secret)


def _render(rules: Mapping[str, Providers]) -> bytes:
    """Render an EncryptionConfiguration file. Wildcards come last, because they mask the entries after them."""
    groups: dict[tuple[int, Providers], list[str]] = {}
    for resource in sorted(rules, key=lambda name: name.count("*")):
        groups.setdefault((resource.count("*"), rules[resource]), []).append(resource)
    plugins = [provider.name for _, providers in groups for provider in providers if provider.kind == "kms"]
    if len(plugins) != len(set(plugins)):
        raise PkiUnusable(
            f"{paths.ENCRYPTION_CONFIG} cannot be updated: a KMS provider would be in two entries of `resources`",
            hint="edit the file manually so that it is the same on all control-plane hosts and agrees with"
            " kube_apiserver.encryption, restart their apiservers, and run this command again",
        )
    entries = [{"resources": names, "providers": list(_entries(providers))} for (_, providers), names in groups.items()]
    return (json.dumps({**_HEADER, "resources": entries}, indent=2, default=str) + "\n").encode()


def _entries(providers: Providers) -> Iterator[dict[str, Any]]:
    for kind, same in groupby(providers, key=lambda provider: provider.kind):
        if kind in _KEY_BYTES:
            yield {kind: {"keys": [{"name": key.name, "secret": key.secret} for key in same]}}
        else:
            yield from ({kind: dict(provider.kms)} for provider in same)
