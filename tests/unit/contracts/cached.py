"""Programs that hosts get, where they are in this machine's cache."""

from pathlib import Path

import pytest

from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.artifacts.store.index import Index
from kbootstrap.model.versions import Version


def programs(name: str) -> dict[Version, Path]:
    """All versions of the cache, the newest first; without one the test is skipped."""
    root = default_cache().root
    entries = [entry for entry in Index(root / "index.json").read().values() if entry.name == name]
    found = {Version.parse(entry.version): root / "sha256" / entry.sha256 for entry in entries}
    if not found:
        pytest.skip(f"{name} is not in the cache")
    return dict(sorted(found.items(), reverse=True))


def program(name: str) -> Path:
    """The newest of the cache."""
    return next(iter(programs(name).values()))
