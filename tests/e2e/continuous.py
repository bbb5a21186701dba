"""The cluster with continuous backups to an object store that the tests of recovery share."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]

from tests.e2e.bed import Bed, Outcome
from tests.e2e.object_store import ObjectStore, bucket_target


@dataclass(frozen=True, slots=True)
class Continuous:
    """A cluster whose backups go to the target `offsite`; the private key is only on this machine."""

    bed: Bed
    store: ObjectStore
    identity: Path

    @property
    def directory(self) -> Path:
        """The cluster's directory in the object store."""
        return self.store.directory / "backups/prod" / self.bed.spec.name

    @property
    def members(self) -> list[str]:
        """The hosts that run etcd."""
        return [name for name, host in self.bed.spec.hosts.items() if "etcd" in host.roles] or self.bed.control_planes

    def run(self, *arguments: str) -> Outcome:
        """Run a command that needs the private key."""
        return self.bed.run(*arguments, "--identity", str(self.identity))

    def listing(self) -> dict[str, Any]:
        """The output of `backup list`."""
        return json.loads(self.bed.run("backup", "list", "--json").out)

    def revision(self) -> int:
        """etcd's current revision."""
        return json.loads(self.bed.ssh(self.members[0], "etcdctl get / --write-out=json"))["header"]["revision"]

    def has(self, revision: int) -> bool:
        """Whether the object store has a snapshot and changes up to a revision, of the running etcd cluster."""
        header = json.loads(self.bed.ssh(self.members[0], "etcdctl get / --write-out=json"))["header"]
        cluster = f"{header['cluster_id']:x}"
        snapshots = (
            json.loads(file.read_text()) for host in self.members for file in self.directory.glob(f"*Z-{host}.json")
        )
        segments = (file.name.split("-") for file in self.directory.glob(f"changes/*/*-{cluster}-*.age"))
        return any(one["cluster_id"] == cluster for one in snapshots) and any(int(x[3]) > revision for x in segments)


@contextmanager
def continuous_cluster(bed: Bed) -> Iterator[Continuous]:
    """Boot the bed's hosts and create the cluster."""
    key = pyrage.x25519.Identity.generate()
    identity = bed.directory / "key.txt"
    identity.write_text(f"{key}\n")
    store = ObjectStore(bed.directory / "store", str(bed.spec.subnet[1]))
    targets = {"offsite": bucket_target(store, "backups", bed.directory)}
    backup = {"recipients": [str(key.to_public())], "targets": targets, "continuous": True, "volumes": True}
    try:
        bed.boot()
        bed.write({"backup": backup, "addons": {"local-path": {}}})
        store.start()
        bed.run("up").expect()
        yield Continuous(bed, store, identity)
    finally:
        store.stop()
        bed.lab.down()
