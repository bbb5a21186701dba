"""Node-local volumes and their claims."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.api import items, parse_responses, request_script

_VOLUMES = "/api/v1/persistentvolumes"
_QUERIES = (_VOLUMES, "/api/v1/persistentvolumeclaims")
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
class LocalVolumes(CommandFact[tuple[LocalVolume, ...] | None]):
    """Local volumes whose claims are not being deleted; None if a request failed. Read on a control-plane host."""

    concurrent = True
    command = request_script(_QUERIES, retry=True)

    def value(self, output: bytes) -> tuple[LocalVolume, ...] | None:
        lists = {response.get("kind", ""): items(response) for response in parse_responses(output)}
        if len(lists) != len(_QUERIES):
            return None
        claims = {
            (item["metadata"]["namespace"], item["metadata"]["name"])
            for item in lists["PersistentVolumeClaimList"]
            if "deletionTimestamp" not in item["metadata"]
        }
        volumes = (parse_volume(item) for item in lists["PersistentVolumeList"])
        return tuple(volume for volume in volumes if volume.nodes and (volume.namespace, volume.claim) in claims)


@dataclass(frozen=True, slots=True)
class ClaimedVolumes(CommandFact[tuple[LocalVolume, ...] | None]):
    """All PersistentVolumes that have or had a claim, node-local or not; None if the API does not respond."""

    concurrent = True
    command = request_script([_VOLUMES], retry=True)

    def value(self, output: bytes) -> tuple[LocalVolume, ...] | None:
        response = next(parse_responses(output), None)
        return None if response is None else tuple(item for item in map(parse_volume, items(response)) if item.claim)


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
