"""Warnings about entries of `host.files` that would be installed, but not work."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import PurePosixPath

import yaml

from kbootstrap.errors import Problem
from kbootstrap.model.sections.host_files import STATIC_POD_DIRECTORY, HostFile

_READ_BYTES = 2**18


def check_host_file(path: str, file: HostFile) -> Iterator[Problem]:
    """Warn of an executable without a mode, and of a static pod that the kubelet would skip."""
    where, target, head = ("host", "files", path), PurePosixPath(path), (file.content or "").encode()
    if file.source:
        with file.source.open("rb") as source:
            head = source.read(_READ_BYTES)
    if file.mode is None and head.startswith((b"#!", b"\x7fELF")):
        yield Problem.at(where, "this file will not be executable", 'add mode: "0755"', warning=True)
    if target.parent == STATIC_POD_DIRECTORY and not target.name.startswith(".") and not _is_one_pod(head):
        message = "the kubelet starts a static pod only from a file with exactly one Pod"
        yield Problem.at(where, message, "correct the file; other objects belong in `manifests`", warning=True)


def _is_one_pod(text: bytes) -> bool:
    with suppress(yaml.YAMLError, ValueError, RecursionError):
        return [doc.get("kind") if isinstance(doc, dict) else doc for doc in yaml.safe_load_all(text) if doc] == ["Pod"]
    return False
