"""Which volumes are on the disks of single nodes."""

from typing import Any

from kbootstrap.facts.kubernetes.volumes import LocalVolume, LocalVolumes
from tests.support.responses import NO_RESPONSE, listing


def volume(claim: str, *terms: dict[str, Any]) -> dict[str, Any]:
    affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": list(terms)}}} if terms else {}
    spec = {"claimRef": {"namespace": "shop", "name": claim}, "hostPath": {"path": f"/srv/{claim}"}, **affinity}
    return {"metadata": {"name": f"pv-{claim}"}, "spec": spec}


def on(*nodes: str, key: str = "kubernetes.io/hostname") -> dict[str, Any]:
    return {"matchExpressions": [{"key": key, "operator": "In", "values": list(nodes)}]}


def claim(name: str, **more: str) -> dict[str, Any]:
    return {"metadata": {"namespace": "shop", "name": name, **more}}


def test_only_claimed_node_local_volumes_are_listed() -> None:
    volumes = [
        volume("local", on("w1")),
        volume("two", on("w1"), on("w2")),
        volume("nfs"),
        volume("zone", on("a", key="topology.kubernetes.io/zone")),
        volume("wider", on("w1"), on("a", key="topology.kubernetes.io/zone")),
        volume("deleted", on("w1")),
        volume("released", on("w1")),
        {"metadata": {"name": "unbound"}, "spec": {}},
    ]
    claims = [claim(name) for name in ("local", "two", "nfs", "zone", "wider")]
    claims.append(claim("deleted", deletionTimestamp="2026-12-24T00:00:00Z"))
    assert LocalVolumes().value([listing(*volumes), listing(*claims)]) == (
        LocalVolume("shop", "local", frozenset({"w1"}), "pv-local", "/srv/local"),
        LocalVolume("shop", "two", frozenset({"w1", "w2"}), "pv-two", "/srv/two"),
    )
    assert LocalVolumes().value([listing(*volumes), NO_RESPONSE]) is None
