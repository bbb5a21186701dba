"""The volumes in a real snapshot, compared with those of a real apiserver."""

from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.workflows.archives.archive import open_archive
from kbootstrap.workflows.planning.planner import InitialFacts
from kbootstrap.workflows.restore.restore import PreparedRestore, _volume_warnings
from tests.golden import contexts
from tests.unit.contracts.loopback_cluster import Loopback, made
from tests.unit.workflows.restore.backups import BACKUP, CLUSTER


def volume(name: str, claim: str) -> dict[str, Any]:
    node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1"]}]}
    spec = {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"/srv/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [node]}},
        "claimRef": {"namespace": "shop", "name": claim} if claim else None,
    }
    return made("PersistentVolume", name, spec=spec)


def test_claims_that_changed_since_the_backup_are_listed(api: Loopback, tmp_path: Path) -> None:
    claims = {"same": "same", "free": "", "released": "old", "deleted": "cache", "first": "db"}
    api.kubectl("create --filename=-", *(volume(*one) for one in claims.items()))
    api.kubectl("""patch pv released --subresource=status --patch='{"status": {"phase": "Released"}}'""")
    maker = replace(api.control_plane.backup(), directory=tmp_path)
    maker.make()
    api.kubectl("delete pv free released deleted first")
    api.kubectl("create --filename=-", volume("second", "db"))

    with open_archive(tmp_path, BACKUP, maker.identity, CLUSTER, {}) as archive:
        ready = PreparedRestore(
            cluster=contexts.TOPOLOGIES["vip"],
            archive=archive,
            source="here",
            connections={"cp1": api},
            looks={"cp1": InitialFacts(read_facts(api, (RELEASES,)), 0.0)},
            pki=maker.pki,
            record=Mock(),
            loss=Mock(),
            fresh=False,
            resumed=False,
            run=Mock(emit=ignore),
        )
        created, *deleted = _volume_warnings(ready, dry_run=False)
        assert created == (
            "Claim shop/db got the volume second after the backup: its data remains at /srv/second on w1,"
            " but nothing uses or deletes it."
        )
        assert [line.partition(" after")[0] for line in deleted] == [
            "Claim shop/cache lost the volume deleted",
            "Claim shop/db lost the volume first",
        ]
        [unknown] = _volume_warnings(replace(ready, looks={"cp1": InitialFacts(Facts(), 0.0)}), dry_run=False)
        assert unknown.endswith("cannot be listed: the API does not respond.")
        archive.database.write_bytes(b"damaged")
        [unknown] = _volume_warnings(ready, dry_run=False)
        assert "cannot be listed" in unknown
