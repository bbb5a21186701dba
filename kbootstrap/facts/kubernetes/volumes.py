"""PersistentVolumes and their claims."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.kubernetes.api import ApiFact, ApiList, all_ok
from kbootstrap.kube.requests import LIST_TIMEOUT, ApiRequest, ApiResponse, Items, quick

VOLUMES_PATH = "/api/v1/persistentvolumes"
_HOSTNAME = "kubernetes.io/hostname"


@dataclass(frozen=True, slots=True)
class LocalVolume:
    """A PersistentVolume with its claim, and the nodes to which its node affinity restricts it."""

    namespace: str
    claim: str
    nodes: frozenset[str]
    name: str = ""
    path: str = ""
    """The data path on the volume's nodes; empty for a CSI volume."""


@dataclass(frozen=True, slots=True)
class LocalVolumes(ApiFact[tuple[LocalVolume, ...] | None]):
    """Local volumes whose claims are not being deleted; None if a request failed. Read on a control-plane host."""

    requests = (ApiRequest(VOLUMES_PATH), ApiRequest("/api/v1/persistentvolumeclaims"))

    def value(self, responses: Sequence[ApiResponse]) -> tuple[LocalVolume, ...] | None:
        if not all_ok(responses):
            return None
        claims = {
            (item["metadata"]["namespace"], item["metadata"]["name"])
            for item in responses[1].items
            if "deletionTimestamp" not in item["metadata"]
        }
        volumes = map(parse_volume, responses[0].items)
        return tuple(volume for volume in volumes if volume.nodes and (volume.namespace, volume.claim) in claims)


@dataclass(frozen=True, slots=True)
class ClaimedVolumes(ApiList[tuple[LocalVolume, ...]]):
    """All PersistentVolumes that have or had a claim, node-local or not."""

    subject = "PersistentVolumes"
    requests = (ApiRequest(VOLUMES_PATH),)

    def from_items(self, listed: Items) -> tuple[LocalVolume, ...]:
        return tuple(volume for volume in map(parse_volume, listed) if volume.claim)


def parse_volume(volume: Mapping[str, Any]) -> LocalVolume:
    """Read the claim, nodes and path of a PersistentVolume."""
    spec = volume["spec"]
    claim = spec.get("claimRef") or {}
    terms = ((spec.get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or ()
    nodes = [_hostnames(term) for term in terms]
    # Terms are ORed, so a single term without a hostname means that the volume is not bound to specific nodes.
    bound = frozenset().union(*nodes) if all(nodes) else frozenset()
    path = (spec.get("hostPath") or spec.get("local") or {}).get("path", "")
    return LocalVolume(claim.get("namespace", ""), claim.get("name", ""), bound, volume["metadata"]["name"], path)


def _hostnames(term: Mapping[str, Any]) -> set[str]:
    rules = term.get("matchExpressions") or ()
    return {name for rule in rules if (rule["key"], rule["operator"]) == (_HOSTNAME, "In") for name in rule["values"]}


@dataclass(frozen=True, slots=True)
class BoundClaim:
    """A claim as `NAMESPACE/NAME`, with the name of its PersistentVolume and that volume's provisioner, if any."""

    name: str
    volume: str
    provisioner: str


@dataclass(frozen=True, slots=True)
class ClaimsToBackUp(ApiList[tuple[BoundClaim, ...]]):
    """The bound claims of all storage classes, except for ephemeral ones and those that opt out of backups."""

    subject = "PersistentVolumeClaims"
    requests = quick("/api/v1/persistentvolumeclaims", seconds=LIST_TIMEOUT)

    def from_items(self, listed: Items) -> tuple[BoundClaim, ...]:
        claims = []
        for item in listed:
            metadata, volume = item["metadata"], item["spec"].get("volumeName")
            annotations = metadata.get("annotations") or {}
            is_ephemeral = any(owner["kind"] == "Pod" for owner in metadata.get("ownerReferences") or ())
            if volume and not is_ephemeral and annotations.get("kbootstrap.io/backup") != "false":
                provisioner = annotations.get("volume.kubernetes.io/storage-provisioner", "")
                claims.append(BoundClaim(f"{metadata['namespace']}/{metadata['name']}", volume, provisioner))
        return tuple(claims)
