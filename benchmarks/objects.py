"""Measure `plan`, `up` and `restore --namespace` with many objects, beside `kubectl apply --server-side`."""

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from benchmarks.slow_link import Link, connect_through
from benchmarks.testbed import IDENTITY, Testbed, run, temporary_testbed
from benchmarks.timings import Timings, table_rows
from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.backups.objects.apply import PHASE
from kbootstrap.cli.arguments.registration import CHANGES_PENDING
from kbootstrap.events import ignore
from kbootstrap.planning.local_commands import local_binary

ROUNDS = 3
COUNTS = (300, 3000)
NAMESPACES = [f"team-{number}" for number in range(30)]
_LABEL = "benchmark"


@dataclass(slots=True)
class _Bench:
    """A cluster, the manifest of its objects, and the measurements so far."""

    testbed: Testbed
    count: int
    timings: Timings

    def write_manifest(self, edited: int = 0) -> None:
        """Write ConfigMaps and Secrets in turn, of which so many ConfigMaps are edited."""
        items = (_object(number, is_edited=number < 2 * edited) for number in range(self.count))
        (self.testbed.directory / "objects.yaml").write_text("\n---\n".join(map(json.dumps, items)) + "\n")

    def kubectl(self, *arguments: str) -> None:
        cluster = self.testbed.cluster
        binary = local_binary(cluster, ArtifactRef("kubectl", str(cluster.kubernetes)), ignore)
        run([str(binary), "--kubeconfig=admin.conf", "--cache-dir=cache", *arguments], cwd=self.testbed.directory)

    def delete(self) -> None:
        for namespace in NAMESPACES:
            for kind in ("configmaps", "secrets"):
                self.kubectl("delete", f"--raw=/api/v1/namespaces/{namespace}/{kind}?labelSelector={_LABEL}")

    def apply(self, task: str, *options: str) -> None:
        self.delete()
        with self.timings.timing(task):
            self.kubectl("apply", "--server-side", "--filename=objects.yaml", *options)

    def restore(self, task: str) -> None:
        self.delete()
        with self.timings.timing(task):
            namespaces = (f"--namespace={name}" for name in NAMESPACES)
            output = self.testbed.kbootstrap("restore", *namespaces, IDENTITY, "--yes", "--json")
        events = map(json.loads, output.splitlines())
        [writing] = (event for event in events if event.get("event") == "PhaseFinished" and event["phase"] == PHASE)
        self.timings.add(f"{task}: its writing", writing["seconds"])


def rows(rounds: int, log: Callable[[str], None]) -> Iterator[Sequence[str]]:
    """Yield the header, and a row for each task."""
    with temporary_testbed("bench-many", "198.18.63.0/24", control_planes=1, workers=1) as testbed:
        testbed.configure({"backup": {"recipients": [testbed.new_backup_key()], "schedule": "off"}})
        testbed.kbootstrap("up")
        testbed.kbootstrap("kubeconfig", "--output", "admin.conf")
        benches = [_Bench(testbed, count, Timings(f"{count:,} objects", log)) for count in COUNTS]
        for name in NAMESPACES:
            benches[0].kubectl("create", "namespace", name)
        for bench in benches:
            for _ in range(rounds):
                _measure(bench)
    yield from table_rows([bench.timings for bench in benches])


def _measure(bench: _Bench) -> None:
    testbed = bench.testbed
    bench.write_manifest()
    testbed.configure({"manifests": {"objects": "objects.yaml"}})
    bench.apply("`kubectl apply`")
    bench.delete()
    with bench.timings.timing("`up`"):
        testbed.kbootstrap("up")
    with bench.timings.timing("`plan` without changes"):
        testbed.kbootstrap("plan")
    bench.write_manifest(edited=bench.count // 10)
    with bench.timings.timing("`plan` with a tenth edited"):
        testbed.kbootstrap("plan", codes=(CHANGES_PENDING,))
    bench.write_manifest()
    testbed.kbootstrap("backup", "run")
    bench.restore("`restore`")
    direct, cluster, link = testbed.inventory.read_text(), testbed.cluster, Link()
    addresses = {host.name: str(host.address) for host in cluster.hosts}
    with link.to(addresses) as ports, link.to(addresses, cluster.apiserver_port) as api_ports:
        server = f"--server=https://127.0.0.1:{api_ports[testbed.first]}"
        bench.apply("slow link: `kubectl apply`", server, "--tls-server-name=kubernetes")
        connect_through(testbed, ports)
        bench.restore("slow link: `restore`")
    testbed.inventory.write_text(direct)
    (testbed.directory / "known_hosts").unlink()


def _object(number: int, *, is_edited: bool) -> dict[str, object]:
    metadata = {
        "name": f"item-{number}",
        "namespace": NAMESPACES[number // 2 % len(NAMESPACES)],
        "labels": {_LABEL: "1"},
    }
    if number % 2:
        values = {"user": f"user-{number}", "password": f"Pw{number * 7919:012x}Z"}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": values}
    values = {f"setting-{key}": f"value {key} of {number}{' edited' * is_edited}" for key in range(10)}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": values}
