"""The versions that end-to-end tests install."""

from pathlib import Path

import yaml

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.model.versions import Version

LAB_INVENTORY = Path(__file__).parents[3] / "inventories/lab.yml"
_LAB = yaml.safe_load(LAB_INVENTORY.read_text())

DEFAULT: str = _LAB["cluster"]["kubernetes"]
"""The version of the lab's inventory."""

LAB_VERSIONS: dict[str, str] = _LAB["artifacts"].get("versions", {})
"""The versions that the lab's inventory pins, by project."""

NEWER = "1.37.3"
"""One minor version above the default."""

PATH = ("1.35.12", DEFAULT, "1.37.2", NEWER)
"""An upgrade path of two minor versions and one patch."""

SUBSTITUTES = {"kube-router": "2.10.0", "traefik": "3.6.12", "victoria-logs": "1.52.2", "vlagent": "1.52.2"}
"""Versions that replace the catalogue's defaults, whose Go modules the test machine cannot get."""


def lab_release(kubernetes: str = DEFAULT, **others: str) -> ReleaseSet:
    """The versions that a lab installs with a Kubernetes version; `others` overrides them by project."""
    versions = {name: Version.parse(version) for name, version in {**LAB_VERSIONS, **others}.items()}
    return load_catalogue().release(Version.parse(kubernetes), versions)
