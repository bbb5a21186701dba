"""Kubernetes minor versions outside the catalog: which one may be tried, and the advice for the others."""

from collections.abc import Collection

from kbootstrap.model.versions import Version

UPGRADE_KBOOTSTRAP = "upgrade kbootstrap (`kbootstrap manual upgrades upgrade-kbootstrap`)"
UNTESTED = "Kubernetes {version} is untested: it gets the configuration and components of the previous minor version"


def is_next_minor(version: Version, known: Collection[str]) -> bool:
    """Whether a version belongs to the minor version right after the `known` ones, such as `1.36`."""
    newest = _newest(known)
    return (version.major, version.minor) == (newest.major, newest.minor + 1)


def unsupported_hint(version: Version, known: Collection[str]) -> str:
    """The next step for a version whose minor version is not among the `known` ones."""
    hint = f"use any patch of {', '.join(known)}"
    if version > _newest(known):
        hint = f"{UPGRADE_KBOOTSTRAP}, or {hint}"
    if is_next_minor(version, known):
        hint += f"; to try {version.series} untested, set `artifacts: {{allow_next_minor: true}}` in the inventory"
    return hint


def _newest(known: Collection[str]) -> Version:
    return max(Version.parse(f"{series}.0") for series in known)
