"""A bundle's SBOM in CycloneDX 1.6 (cyclonedx.org), for scanners and license audits."""

import json
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from kbootstrap.artifacts.artifact import ArtifactKind
from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
from kbootstrap.artifacts.bundles.provide_python import CHANNEL

_TYPES: Mapping[str, str] = {ArtifactKind.IMAGE: "container", ArtifactKind.PACKAGE: "library", "wheel": "library"}
"""CycloneDX component types by artifact kind; other kinds are applications."""


def render_sbom(contents: BundleManifest, modules: Mapping[str, str], distribution: str) -> bytes:
    """Render the CycloneDX SBOM of all files in a bundle except its documents.

    `modules` maps binary names to Go modules; `distribution` is the name of Debian or Ubuntu (`debian`).
    """
    components = [_component(item, modules, distribution) for item in contents.items if item.kind != "document"]
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "tools": {"components": [{"type": "application", "name": contents.made_by}]},
            "component": {"type": "application", "name": contents.cluster, "bom-ref": "bundle"},
        },
        "components": components,
    }
    return json.dumps(document, indent=1).encode() + b"\n"


def _component(item: BundleItem, modules: Mapping[str, str], distribution: str) -> dict[str, Any]:
    component: dict[str, Any] = {
        "type": _TYPES.get(item.kind, "application"),
        "bom-ref": item.path,
        "name": item.name,
        "version": item.version,
        "purl": _purl(item, modules, distribution),
        "hashes": [{"alg": "SHA-256", "content": item.sha256}],
    }
    if item.arch:
        component["properties"] = [{"name": "kbootstrap:arch", "value": item.arch}]
    if item.licence:
        component["licenses"] = [{"license": {"name": item.licence}}]
    return component


def _purl(item: BundleItem, modules: Mapping[str, str], distribution: str) -> str:
    """The package URL (github.com/package-url) that scanners use to look up the package."""
    name, version = quote(item.name), quote(item.version)
    if item.path.endswith(".conda"):
        return f"pkg:conda/{name}@{version}?channel={CHANNEL}"
    if item.kind == ArtifactKind.PACKAGE:
        release = item.path.split("/")[1].removesuffix(f"-{item.arch}")
        return f"pkg:deb/{distribution}/{name}@{version}?distro={release}"
    if item.kind == "wheel":
        return f"pkg:pypi/{name.lower().replace('_', '-')}@{version}"
    if item.reference:
        repository, _, tag = item.reference.rpartition(":")
        return f"pkg:oci/{repository.rsplit('/', 1)[-1]}?repository_url={quote(repository, safe='/')}&tag={quote(tag)}"
    if module := modules.get(item.name):
        return f"pkg:golang/{module}@v{version}"
    return f"pkg:generic/{name}@{version}"
