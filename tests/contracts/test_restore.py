"""The volumes in a real snapshot, compared with those of a real apiserver."""

import re
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.opening import open_backup
from kbootstrap.backups.serving.serve import scratch_etcd
from kbootstrap.backups.volumes.restore import PROVISIONER
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.operations.restore.claims import plan_volumes
from tests.support.contracts.loopback_cluster import Loopback, made
from tests.support.e2e.small_cluster import INVENTORY
from tests.support.fakes import FakeConnection
from tests.support.golden import contexts


def volume(name: str, claim: str, host: str = "w1") -> dict[str, Any]:
    node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}]}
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
    api.kubectl("create --filename=-", volume("stranded", "far", "gone"))
    api.kubectl(f"annotate pv same released deleted stranded {'='.join(PROVISIONER)}")
    maker = replace(api.control_plane.backup(), directory=tmp_path)
    maker.make()
    api.kubectl("delete pv free released deleted first")
    api.kubectl("create --filename=-", volume("second", "db"))

    selection = BackupSelection(maker.identity, origin=str(tmp_path))
    with open_backup(INVENTORY, selection, ignore) as opened, scratch_etcd(INVENTORY, opened, ignore) as etcd:
        run = Mock(cluster=contexts.TOPOLOGIES["vip"], connections={"cp1": api}, emit=ignore, dry_run=False)
        source, seen = (etcd, opened.at, selection), {"cp1": read_facts(api, (RELEASES,))}
        created, *deleted = plan_volumes(run, *source, seen).warnings
        assert created == (
            "Claim shop/db got the volume second after the backup: its data remains at /srv/second on w1,"
            " but nothing uses or deletes it."
        )
        assert [line.partition(" after")[0] for line in deleted] == [
            "Claim shop/cache lost the volume deleted",
            "Claim shop/db lost the volume first",
        ]

        worker = FakeConnection("w1")
        worker.expect(re.compile(".*/srv/same.*"), "exists")
        worker.expect(re.compile(".*"))
        backup = {"recipients": ["age1" + "q" * 58], "targets": {"disk": {"type": "local", "path": "/mnt"}}}
        cluster = contexts.cluster(run.cluster.hosts, {"backup": {**backup, "volumes": True}})
        with_worker = Mock(cluster=cluster, connections={"cp1": api, "w1": worker}, emit=ignore, dry_run=False)
        volumes, _, warnings = plan_volumes(with_worker, *source, seen)
        assert [(one.volume.path, one.host) for one in volumes] == [("/srv/deleted", "w1")]
        _, lost, kept, empty, stranded = warnings
        assert (lost, kept) == (deleted[1], "Volumes that keep their current data: 1.")
        assert empty.startswith("Volume of claim shop/cache: NO BACKUP")
        assert stranded.startswith("Volume of claim shop/far: NOT RESTORED")

        [unknown] = plan_volumes(run, *source, {"cp1": Facts()}).warnings
        assert unknown.endswith("cannot be listed: the API does not respond.")
