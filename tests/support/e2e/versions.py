"""The versions that end-to-end tests install."""

import os
from dataclasses import replace
from pathlib import Path

import yaml

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.model.versions import Version

LAB_INVENTORY = Path(__file__).parents[3] / "inventories/lab.yml"
_LAB = yaml.safe_load(LAB_INVENTORY.read_text())

DEFAULT: str = _LAB["cluster"]["kubernetes"]
"""The version of the lab's inventory."""

USES_DEFAULTS = bool(os.environ.get("DEFAULTS"))
"""Whether the tests run the catalog's defaults in place of the versions below, which takes internet access."""

LAB_VERSIONS: dict[str, str] = {} if USES_DEFAULTS else _LAB["artifacts"].get("versions", {})
"""The versions that the lab's inventory pins, by project."""

_NEWEST = {int(series.partition(".")[2]): release.newest for series, release in load_catalogue().releases.items()}
_MINOR = Version.parse(DEFAULT).minor

NEWER = _NEWEST[_MINOR + 1]
"""One minor version above the default."""

_EARLIER_PATCH = replace(Version.parse(NEWER), patch=max(Version.parse(NEWER).patch - 1, 0))
PATH = (_NEWEST[_MINOR - 1], DEFAULT, str(_EARLIER_PATCH), NEWER)
"""An upgrade path of two minor versions and one patch."""

BUILDABLE = {"victoria-logs": "1.52.2", "vlagent": "1.52.2"}
"""Versions that a machine without internet access can build, where it cannot get the Go modules of the defaults."""
SUBSTITUTES = {} if USES_DEFAULTS else BUILDABLE


def lab_release(kubernetes: str = DEFAULT, **others: str) -> ReleaseSet:
    """The versions that a lab installs with a Kubernetes version; `others` overrides them by project."""
    versions = {name: Version.parse(version) for name, version in {**LAB_VERSIONS, **others}.items()}
    return load_catalogue().release(Version.parse(kubernetes), versions)
