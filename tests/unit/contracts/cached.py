"""The hosts' binaries in this machine's artifact cache."""

import sys
from pathlib import Path

import pytest

from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.artifacts.store.index import Entry, Index
from kbootstrap.model.versions import Version


def programs(name: str) -> dict[Version, Path]:
    """All cached versions that this machine can run, newest first. Skips the test if there is none."""
    root = default_cache().root
    entries = [
        entry for entry in Index(root / "index.json").read().values() if entry.name == name and entry.kind != "package"
    ]
    found = {
        Version.parse(entry.version): root / "sha256" / entry.sha256 for entry in entries if _is_native(root, entry)
    }
    if not found:
        pytest.skip(f"{name} is not in the cache")
    return dict(sorted(found.items(), reverse=True))


def _is_native(root: Path, entry: Entry) -> bool:
    """Whether a file is not a binary for another platform, by its magic number and its ELF machine type."""
    with (root / "sha256" / entry.sha256).open("rb") as file, Path(sys.executable).open("rb") as python:
        header, native = file.read(20), python.read(20)
    return entry.kind != "binary" or (header[:4], header[18:]) == (native[:4], native[18:])


def program(name: str) -> Path:
    """The newest cached version."""
    return next(iter(programs(name).values()))
