"""Volumes that lie on the disks of single nodes, and the claims that have them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.api import answers, ask, items
from kbootstrap.facts.fact import Single

_VOLUMES = "/api/v1/persistentvolumes"
_QUERIES = (_VOLUMES, "/api/v1/persistentvolumeclaims")
_HOSTNAME = "kubernetes.io/hostname"


@dataclass(frozen=True, slots=True)
class LocalVolume:
    """The volume of a claim, and the nodes that have it; no other does."""

    namespace: str
    claim: str
    nodes: frozenset[str]
    name: str = ""
    path: str = ""
    """Where its data are on those nodes; empty for the volume of a CSI driver."""


@dataclass(frozen=True, slots=True)
class LocalVolumes(Single[tuple[LocalVolume, ...] | None]):
    """Those whose claims stay; None when the API did not tell everything. Asked on a control-plane host."""

    waits = True

    @property
    def command(self) -> str:
        return ask(_QUERIES, patient=True)

    def value(self, output: bytes) -> tuple[LocalVolume, ...] | None:
        lists = {answer.get("kind", ""): items(answer) for answer in answers(output)}
        if len(lists) != len(_QUERIES):
            return None
        staying = {
            (one["metadata"]["namespace"], one["metadata"]["name"])
            for one in lists["PersistentVolumeClaimList"]
            if "deletionTimestamp" not in one["metadata"]
        }
        found = (_volume(one) for one in lists["PersistentVolumeList"])
        return tuple(volume for volume in found if volume.nodes and (volume.namespace, volume.claim) in staying)


@dataclass(frozen=True, slots=True)
class ClaimedVolumes(Single[tuple[LocalVolume, ...] | None]):
    """All volumes that have or had a claim, on any storage; None if the API does not respond."""

    waits = True

    @property
    def command(self) -> str:
        return ask([_VOLUMES], patient=True)

    def value(self, output: bytes) -> tuple[LocalVolume, ...] | None:
        answer = next(answers(output), None)
        return None if answer is None else tuple(one for one in map(_volume, items(answer)) if one.claim)


def _volume(volume: Mapping[str, Any]) -> LocalVolume:
    spec = volume["spec"]
    claim = spec.get("claimRef") or {}
    terms = ((spec.get("nodeAffinity") or {}).get("required") or {}).get("nodeSelectorTerms") or ()
    nodes = [frozenset(_hostnames(term)) for term in terms]
    # One term is enough for a node: a volume with a term that names no host is not bound to any.
    bound = frozenset().union(*nodes) if all(nodes) else frozenset()
    path = (spec.get("hostPath") or spec.get("local") or {}).get("path", "")
    return LocalVolume(claim.get("namespace", ""), claim.get("name", ""), bound, volume["metadata"]["name"], path)


def _hostnames(term: Mapping[str, Any]) -> Iterator[str]:
    for rule in term.get("matchExpressions") or ():
        if rule["key"] == _HOSTNAME and rule["operator"] == "In":
            yield from rule["values"]
