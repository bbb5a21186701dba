"""The volumes in a backup of etcd, and how they differ from those in the cluster."""

from collections.abc import Iterator, Sequence

from kbootstrap.backups.archives.protobuf import stored_field
from kbootstrap.backups.volumes.restore import PROVISIONER
from kbootstrap.facts.kubernetes.volumes import LocalVolume
from kbootstrap.kube.etcd import EtcdClient

PREFIX = "/registry/persistentvolumes/"

# Field numbers, from generated.proto in k8s.io/apimachinery/pkg/apis/meta/v1 and k8s.io/api/core/v1.
_METADATA = 1
_NAME = (1, 1)  # metadata.name
_CLAIM_NAMESPACE = (2, 4, 2)  # spec.claimRef.namespace
_CLAIM_NAME = (2, 4, 3)  # spec.claimRef.name
_HOST_PATH = (2, 2, 3, 1)  # spec.hostPath.path
_LOCAL_PATH = (2, 2, 20, 1)  # spec.local.path
_NODE = (2, 9, 1, 1, 1, 3)  # spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].values[0]
_PHASE = (3, 1)  # status.phase


def stored_volumes(etcd: EtcdClient) -> dict[LocalVolume, bool]:
    """The claimed PersistentVolumes in an etcd member, each with whether its claim still existed.

    Only those of the local-path add-on have a path and a node.
    Raises CommandFailed, and ValueError if they are not stored as plain protobuf.
    """
    volumes = {}
    for _, value in etcd.get(PREFIX, "--prefix").entries:
        name, namespace, claim, phase = (
            stored_field(value, *path).decode() for path in (_NAME, _CLAIM_NAMESPACE, _CLAIM_NAME, _PHASE)
        )
        path = node = ""
        if all(word.encode() in stored_field(value, _METADATA) for word in PROVISIONER):
            path = (stored_field(value, *_LOCAL_PATH) or stored_field(value, *_HOST_PATH)).decode()
            node = stored_field(value, *_NODE).decode()
        if claim:
            volumes[LocalVolume(namespace, claim, frozenset(filter(None, [node])), name, path)] = phase != "Released"
    return volumes


def volume_changes(stored: dict[LocalVolume, bool], live: Sequence[LocalVolume]) -> Iterator[str]:
    """Yield a warning for each PersistentVolumeClaim that got or lost its volume after the backup."""
    before, now = (
        {(volume.namespace, volume.claim, volume.name): volume for volume in volumes} for volumes in (stored, live)
    )
    for volume in (now[key] for key in sorted(now.keys() - before.keys())):
        location = f" at {volume.path}" if volume.path else ""
        location += f" on {', '.join(sorted(volume.nodes))}" if volume.nodes else ""
        yield (
            f"Claim {volume.namespace}/{volume.claim} got the volume {volume.name} after the backup:"
            f" its data remains{location}, but nothing uses or deletes it."
        )
    for volume in (before[key] for key in sorted(before.keys() - now.keys()) if stored[before[key]]):
        yield (
            f"Claim {volume.namespace}/{volume.claim} lost the volume {volume.name} after the backup:"
            " both objects are restored, but its pods may find the volume empty or missing."
        )
