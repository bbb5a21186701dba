"""The versions that end-to-end tests install."""

from pathlib import Path

import yaml

_LAB_INVENTORY = Path(__file__).parents[2] / "inventories/lab.yml"

DEFAULT: str = yaml.safe_load(_LAB_INVENTORY.read_text())["cluster"]["kubernetes"]
"""The version of the lab's inventory."""

NEWER = "1.37.3"
"""One minor version above the default."""

PATH = ("1.35.12", "1.36.8", "1.37.2", "1.37.3")
"""An upgrade path of two minor versions and one patch."""

SUBSTITUTES = {"kube-router": "2.10.0", "traefik": "3.6.12", "victoria-logs": "1.52.2", "vlagent": "1.52.2"}
"""Versions that replace the catalogue's defaults, whose Go modules the test machine cannot get."""
