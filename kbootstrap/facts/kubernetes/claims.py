"""The PersistentVolumeClaims whose data should have a backup."""

from dataclasses import dataclass

from kbootstrap.facts.kubernetes.api_query import ApiList, Get, Items
from kbootstrap.facts.kubernetes.nodes import LIST_TIMEOUT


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
    is_probe = True
    requests = (Get("/api/v1/persistentvolumeclaims", seconds=LIST_TIMEOUT),)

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
