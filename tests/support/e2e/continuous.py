"""The cluster with continuous backups to an object store that the tests of recovery share."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]

from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.testbed import Outcome, Testbed


@dataclass(frozen=True, slots=True)
class Continuous:
    """A cluster whose backups go to the target `offsite`; the private key is only on this machine."""

    testbed: Testbed
    store: ObjectStore
    identity: Path

    @property
    def directory(self) -> Path:
        """The cluster's directory in the object store."""
        return self.store.directory / "backups/prod" / self.testbed.spec.name

    @property
    def members(self) -> list[str]:
        """The hosts that run etcd."""
        return [
            name for name, host in self.testbed.spec.hosts.items() if "etcd" in host.roles
        ] or self.testbed.control_planes

    def run(self, *arguments: str) -> Outcome:
        """Run a command that needs the private key."""
        return self.testbed.run(*arguments, "--identity", str(self.identity))

    def listing(self) -> dict[str, Any]:
        """The output of `backup list`."""
        return json.loads(self.testbed.run("backup", "list", "--json").out)

    def revision(self) -> int:
        """etcd's current revision."""
        return json.loads(self.testbed.ssh(self.members[0], "etcdctl get / --write-out=json"))["header"]["revision"]

    def has(self, revision: int) -> bool:
        """Whether the object store has a snapshot and changes up to a revision, of the running etcd cluster."""
        header = json.loads(self.testbed.ssh(self.members[0], "etcdctl get / --write-out=json"))["header"]
        cluster = f"{header['cluster_id']:x}"
        snapshots = (
            json.loads(file.read_text()) for host in self.members for file in self.directory.glob(f"*Z-{host}.json")
        )
        segments = (file.name.split("-") for file in self.directory.glob(f"changes/*/*-{cluster}-*.age"))
        return any(one["cluster_id"] == cluster for one in snapshots) and any(int(x[3]) > revision for x in segments)


@contextmanager
def continuous_cluster(testbed: Testbed) -> Iterator[Continuous]:
    """Boot the testbed's hosts and create the cluster."""
    key = pyrage.x25519.Identity.generate()
    identity = testbed.directory / "key.txt"
    identity.write_text(f"{key}\n")
    store = ObjectStore(testbed.directory / "store", str(testbed.spec.subnet[1]))
    targets = {"offsite": bucket_target(store, "backups", testbed.directory)}
    backup = {"recipients": [str(key.to_public())], "targets": targets, "continuous": True, "volumes": True}
    try:
        testbed.boot()
        testbed.write({"backup": backup, "addons": {"local-path": {}}})
        store.start()
        testbed.run("up").expect()
        yield Continuous(testbed, store, identity)
    finally:
        store.stop()
        testbed.lab.down()
