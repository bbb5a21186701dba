"""A user's kubeconfig file: add access to a cluster and preserve the other entries."""

import base64
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml

from kbootstrap.errors import InvalidInput, KbootstrapError
from kbootstrap.model.yaml.edit import replace_text
from kbootstrap.pki.pem import first_certificate
from kbootstrap.waiting import retry

MODE = 0o600
LOCK_SECONDS = 10
"""kubectl holds the lock for only a few milliseconds."""

SECTIONS = ("clusters", "users", "contexts")
_TIMESTAMP = "tag:yaml.org,2002:timestamp"
_OTHER_TRUST = ("certificate-authority", "insecure-skip-tls-verify")
"""Keys that kubectl rejects in combination with certificate-authority-data."""
_CREDENTIALS = ("client-key-data", "token", "password", "auth-provider")
"""The keys of a user entry whose value may exist nowhere else."""


class _Loader(yaml.SafeLoader):
    """A YAML loader that keeps timestamps as strings."""


_Loader.yaml_implicit_resolvers = {
    first: [resolver for resolver in resolvers if resolver[0] != _TIMESTAMP]
    for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
}


class OtherServer(InvalidInput):
    """A kubeconfig file has a cluster of the same name at another server."""


def require_same_server(path: Path, name: str, server: str) -> None:
    """Raise OtherServer if writing this cluster to a kubeconfig file would point its contexts to another server."""
    with suppress(OSError):  # writing reports it
        if path.is_file() and (existing := path.read_bytes()).strip():
            _require_server(_parse_kubeconfig(existing, path), path, name, server)


def write_kubeconfig(
    text: str, path: Path, *, current: bool = False, alone: bool = False, force: bool = False, repoint: bool = False
) -> Path | None:
    """Merge a single-cluster kubeconfig into a file, creating it if needed. Only the owner can read the file.

    The current context changes only if the file has none or `current` is set. `alone` overwrites a file that has no
    other cluster; `force` overwrites any file. Without `force`, a file that would lose a credential or a context is
    copied first, and the copy is returned. Raises InvalidInput if the file is not a kubeconfig, and without `repoint`,
    OtherServer if it has a cluster of the same name at another server.
    """
    copy = None
    try:
        if path.exists() and not path.is_file() and not path.is_dir():  # a pipe, or /dev/stdout
            path.write_text(text, encoding="utf-8")
            return None
        path.parent.mkdir(parents=True, exist_ok=True)
        with _locked(path):
            existing = path.read_bytes() if path.exists() and not force else b""
            if existing.strip():
                before = _parse_kubeconfig(existing, path)
                if not repoint:
                    [cluster] = yaml.safe_load(text)["clusters"]
                    _require_server(before, path, cluster["name"], cluster["cluster"]["server"])
                text = merge_kubeconfig(before, text, current=current, alone=alone)
                after = yaml.load(text, _Loader)  # noqa: S506 - a SafeLoader subclass
                if lost := _lost_users(before, after) or _lost_contexts(before, after):
                    copy = _save_copy(existing, path, lost[0])
            path.touch(MODE)
            path.chmod(MODE)
            replace_text(path, text)
    except OSError as error:
        raise KbootstrapError(f"{path} cannot be written: {error.strerror}", hint="choose another --output") from error
    return copy


def _lost_users(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    """Return the names of the user entries whose unexpired credentials are only in the first kubeconfig."""
    kept = [entry.get("user") for entry in after["users"]]
    return [
        entry["name"]
        for entry in before.get("users") or []
        if isinstance(user := entry.get("user"), dict)
        and user not in kept
        and any(map(user.get, _CREDENTIALS))
        and not _is_expired(user)
    ]


def _lost_contexts(before: Mapping[str, Any], after: Mapping[str, Any]) -> list[str]:
    """Return the names of the contexts that are only in the first kubeconfig, except the one that each user gets."""
    ignored = {entry["name"] for entry in (*after["contexts"], *(before.get("users") or []))}
    return [entry["name"] for entry in before.get("contexts") or [] if entry["name"] not in ignored]


def _is_expired(user: Mapping[str, Any]) -> bool:
    try:
        certificate = first_certificate(base64.b64decode(user["client-certificate-data"]))
    except KeyError, TypeError, ValueError:
        return False
    return certificate.not_valid_after_utc < datetime.now(UTC)


def _save_copy(content: bytes, path: Path, entry: str) -> Path:
    """Write a new private file beside `path`, named after a lost entry. It keeps the suffix, for ignore patterns."""
    name, number = re.sub(r"[^\w-]+", "-", entry.partition("@")[0])[:32], 1
    while True:
        copy = path.with_stem(f"{path.stem}.{name}{f'.{number}' if number > 1 else ''}")
        try:
            copy.touch(MODE, exist_ok=False)
        except FileExistsError:
            number += 1
        else:
            copy.write_bytes(content)
            return copy


def merge_kubeconfig(existing: dict[str, Any], added: str, *, current: bool = False, alone: bool = False) -> str:
    """Merge the cluster, user and contexts of `added` into an existing kubeconfig and return the text."""
    new = yaml.safe_load(added)
    [cluster], [context, *_] = new["clusters"], new["contexts"]
    if alone and all(entry["name"] == cluster["name"] for entry in existing.get("clusters") or []):
        return added
    known = {section: {entry["name"]: entry for entry in existing.get(section) or []} for section in SECTIONS}
    replaced = known["contexts"].get(context["name"])
    for section in SECTIONS:
        for entry in new[section]:
            known[section][entry["name"]] = _merge_entry(section, known[section].get(entry["name"]), entry)
    _drop_unused(replaced, known)
    sections = {section: list(entries.values()) for section, entries in known.items()}
    chosen = new["current-context"] if current else existing.get("current-context") or new["current-context"]
    config = {"apiVersion": "v1", "kind": "Config", **existing, **sections, "current-context": chosen}
    return yaml.safe_dump(config, sort_keys=False, allow_unicode=True, width=sys.maxsize)


def _require_server(existing: Mapping[str, Any], path: Path, name: str, server: str) -> None:
    """The CA does not tell clusters apart: a restored copy has the original's, and a recreated cluster a new one."""
    for entry in existing.get("clusters") or []:
        if entry["name"] == name and (known := (entry.get("cluster") or {}).get("server")) not in (None, server):
            raise OtherServer(
                f"{path} has a cluster named {name} at {known}, but this one is at {server}",
                hint="to keep both, pass --name NAME or another --output; to replace that entry, --merge --overwrite",
            )


def is_kubeconfig_file(path: Path) -> bool:
    """Whether a path is a file that a kubeconfig can be merged into."""
    with suppress(OSError, InvalidInput):
        return path.is_file() and bool(_parse_kubeconfig(path.read_bytes(), path))
    return False


def _merge_entry(section: str, known: Mapping[str, Any] | None, new: Mapping[str, Any]) -> dict[str, Any]:
    """Merge a new kubeconfig entry into the old one, keeping e.g. its namespace or proxy. A user entry is replaced."""
    if known is None or section == "users":
        return dict(new)
    kind = section.removesuffix("s")
    kept = {key: value for key, value in (known.get(kind) or {}).items() if key not in _OTHER_TRUST}
    return {**known, kind: {**kept, **new[kind]}}


def _drop_unused(replaced: Mapping[str, Any] | None, known: dict[str, dict[str, Any]]) -> None:
    """Remove the user entry of the `replaced` context from a kubeconfig if no context refers to it any longer."""
    used = {(context.get("context") or {}).get("user") for context in known["contexts"].values()}
    former = ((replaced or {}).get("context") or {}).get("user")
    if former and former not in used:
        known["users"].pop(former, None)


def _parse_kubeconfig(existing: bytes, path: Path) -> dict[str, Any]:
    """Parse the content of a kubeconfig file. Raises InvalidInput if it is not a kubeconfig."""
    try:
        document = yaml.load(existing, _Loader)  # noqa: S506 - a SafeLoader subclass
    except yaml.YAMLError, UnicodeDecodeError, ValueError:
        document = None
    if not isinstance(document, dict) or not _is_kubeconfig(document):
        raise InvalidInput(
            f"{path} is not a kubeconfig", hint="choose another --output, or --overwrite to replace the file"
        )
    return document


def _is_kubeconfig(document: Mapping[str, Any]) -> bool:
    """Whether a document is a kubeconfig. Other formats also have `kind` and `clusters`."""
    entries = [entry for section in SECTIONS for entry in _entries(document.get(section))]
    named = all(isinstance(entry, dict) and isinstance(entry.get("name"), str) for entry in entries)
    return (
        named
        and document.get("apiVersion", "v1") == "v1"
        and document.get("kind", "Config" if entries else "") == "Config"
    )


def _entries(section: object) -> list[object]:
    return section if isinstance(section, list) else [] if section is None else [section]


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Hold the lock file that kubectl and other tools create next to a kubeconfig before they change it."""
    lock = path.with_name(f"{path.name}.lock")
    try:
        retry(lambda: lock.touch(MODE, exist_ok=False), LOCK_SECONDS, 0.1, FileExistsError)
    except FileExistsError:
        raise KbootstrapError(
            f"{path} is locked by another process: {lock} exists",
            hint=f"if kubectl is not running, the lock is stale: rm {lock}",
        ) from None
    try:
        yield
    finally:
        lock.unlink(missing_ok=True)
