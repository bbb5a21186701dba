"""The cluster with continuous backups to an object store that the tests of recovery share."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]

from kbootstrap.agent.storage.lines import line_directory, volume_directory
from kbootstrap.facts.installed.membership import IDENTITY
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.testbed import Outcome, Testbed


@dataclass(frozen=True, slots=True)
class Continuous:
    """A cluster whose backups go to the target `offsite`; the private key is only on this machine."""

    testbed: Testbed
    store: ObjectStore
    identity: Path
    forks: list[str] = field(default_factory=list)
    """The IDs in the hosts' identity after the last restore through `run`."""

    @property
    def fork(self) -> str:
        return "".join(self.forks[:1])

    @property
    def directory(self) -> Path:
        """The directory of the cluster's own backups of etcd in the object store."""
        return Path(line_directory(self._top, self.fork))

    @property
    def volumes(self) -> Path:
        return Path(volume_directory(self._top, self.fork))

    @property
    def _top(self) -> str:
        return f"{self.store.directory}/backups/prod/{self.testbed.spec.name}"

    @property
    def members(self) -> list[str]:
        """The hosts that run etcd."""
        return [
            name for name, host in self.testbed.spec.hosts.items() if "etcd" in host.roles
        ] or self.testbed.control_planes

    def run(self, *arguments: str) -> Outcome:
        """Run a command that needs the private key."""
        outcome = self.testbed.run(*arguments, "--identity", str(self.identity))
        if arguments[0] == "restore" and "become the fork" in outcome.text and "--dry-run" not in arguments:
            stored = self.testbed.ssh(self.members[0], f"cat {IDENTITY}", check=False)
            self.forks[:] = [fork["id"] for fork in json.loads(stored or "{}").get("forks", ())]
        return outcome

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
        listings = (file for file in self.directory.glob("*Z-*.json") if file.name.count(".") == 1)
        snapshots = (json.loads(file.read_text()) for file in listings)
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
