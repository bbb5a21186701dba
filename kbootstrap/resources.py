"""Data files shipped with the package: templates, playbooks and example inventories."""

from functools import cache
from pathlib import Path


@cache
def directory(name: str) -> Path:
    """Locate a data directory such as `templates`: beside the package in a checkout, inside the package in a wheel."""
    package = Path(__file__).parent
    bundled = package / "_bundled" / name
    return bundled if bundled.is_dir() else package.parent / name
