"""Measure the commands whose time depends on a cluster's contents, at a usual size and at ten times that."""

import json
import random
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from shlex import quote

from benchmarks.testbed import IDENTITY, Testbed, temporary_testbed
from benchmarks.timings import Timings, table_rows
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.node import containerd, pods

FACTORS = {"usual": 1, "ten times": 10}

_UNITS = (etcd.UNIT, kube_apiserver.UNIT, containerd.UNIT, pods.KUBELET_UNIT)
_LOG = """\
import socket, sys
journal = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
journal.connect("/run/systemd/journal/socket")
for unit in sys.argv[2:]:
    for n in range(int(sys.argv[1])):
        line = f'I0110 05:20:00.{n:06} 412 pod_workers.go:1324] "Error syncing pod" err="back-off {n}s restarting'
        line += f' failed container=web" pod="shop/web-{n * 7919:x}" podUID="{n * 104729:032x}"'
        journal.send(f"OBJECT_SYSTEMD_UNIT={unit}\\nMESSAGE={line}\\n".encode())
"""
_FILES = """\
import os, sys
for n in range(int(sys.argv[2])):
    os.makedirs(f"{sys.argv[1]}/{n // 100}", exist_ok=True)
    with open(f"{sys.argv[1]}/{n // 100}/{n}", "wb") as file:
        file.write(os.urandom(n * 7919 % 4096))
"""
_TEMPLATE = """\
{{- range $number := until 10 }}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: {{ $.Release.Name }}-{{ $number }}}, data: {a: {{ $.Values.a }}}}
{{- end }}
"""


@dataclass(frozen=True, slots=True)
class Bench:
    """A cluster, which the tasks fill to `factor` times their usual size."""

    testbed: Testbed
    factor: int
    timings: Timings

    def time(self, task: str, *arguments: str) -> None:
        with self.timings.timing(task):
            self.testbed.kbootstrap(*arguments)

    def shell(self, script: str) -> str:
        return self.testbed.ssh.run(self.testbed.first, f"set -e\n{script}").decode().strip()

    def create(self, objects: Iterable[object]) -> None:
        file = self.testbed.directory / "objects.json"
        with file.open("w") as lines:
            lines.writelines(f"{json.dumps(item)}\n" for item in objects)
        self.testbed.ssh.send(self.testbed.first, file, "kubectl create --validate=false --filename=-")

    def added(self, usual: int) -> range:
        """The numbers of the objects that this size has, and the usual one lacks."""
        return range(usual * (self.factor > 1), usual * self.factor)


def charts(bench: Bench) -> None:
    """Each chart has ten objects."""
    chart = bench.testbed.directory / "chart"
    (chart / "templates").mkdir(parents=True, exist_ok=True)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: chart, version: 1.0.0}\n")
    (chart / "templates/all.yaml").write_text(_TEMPLATE)
    entry = {"chart": chart.name, "namespace": "charts", "values": {"a": "b"}}
    bench.testbed.configure({"charts": {f"chart-{number}": {**entry} for number in range(3 * bench.factor)}})
    bench.time("3 charts: `up`", "up")
    bench.time("3 charts: `plan` without changes", "plan")
    bench.testbed.configure({"charts": {}})
    bench.time("3 charts: `up` removes them", "up")


def journals(bench: Bench) -> None:
    """The larger journals reach the bundle's limit for each unit."""
    bench.shell(f"python3 -c {quote(_LOG)} {len(bench.added(500))} {' '.join(_UNITS)}; journalctl --sync")
    bench.time("2,000 journal lines: `support-bundle`", "support-bundle", "--output=bundle.tar.gz", "--overwrite")


def volume(bench: Bench) -> None:
    """The files have up to 4 kB."""
    name = f"files-{bench.factor}"
    metadata, node = {"name": "data", "namespace": name}, {"volume.kubernetes.io/selected-node": bench.testbed.first}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {**metadata, "annotations": node}}
    bench.create([{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}, {**claim, "spec": spec}])
    bench.shell(f"kubectl -n {name} wait --for=jsonpath={{.status.phase}}=Bound --timeout=120s pvc/data")
    directory = bench.shell(f"echo /opt/local-path-provisioner/*_{name}_data")
    bench.shell(f"python3 -c {quote(_FILES)} {directory} {10_000 * bench.factor}")
    bench.time("a volume of 10,000 files: `backup run`", "backup", "run")
    bench.time("a volume of 10,000 files: `backup run` again", "backup", "run")
    bench.time("a volume of 10,000 files: `backup rehearse`", "backup", "rehearse", IDENTITY)
    delete = f"kubectl delete namespace {name}; kubectl wait --for=delete --timeout=300s pv --all"
    bench.shell(delete)
    bench.time("a volume of 10,000 files: `restore --namespace`", "restore", f"--namespace={name}", IDENTITY, "--yes")
    bench.shell(f'[ "$(find {directory} -type f | wc -l)" = {10_000 * bench.factor} ]; {delete}')


def secrets(bench: Bench) -> None:
    """Each Secret has 1 kB."""
    bench.create(_objects("Secret", "data", bench.added(1000), 1000))
    bench.time("1,000 Secrets: `rotate encryption`", "rotate", "encryption", "--yes")


def database(bench: Bench) -> None:
    """Each ConfigMap has 500 kB."""
    bench.create(_objects("ConfigMap", "binaryData", bench.added(200), 500_000))
    bench.time("100 MB in etcd: `backup run`", "backup", "run")
    bench.time("100 MB in etcd: `backup rehearse`", "backup", "rehearse", IDENTITY)
    bench.time("100 MB in etcd: `restore`", "restore", IDENTITY, "--yes")


TASKS = (charts, journals, volume, secrets, database)


def install(testbed: Testbed) -> None:
    """Create a cluster with backups of its volumes, and with room for several copies of a large database."""
    testbed.ssh.run(testbed.first, "mount -o remount,size=8g /var/lib/etcd && mkdir /mnt/backup")
    targets = {"disk": {"type": "local", "path": "/mnt/backup"}}
    backup = {"recipients": [testbed.new_backup_key()], "schedule": "yearly", "targets": targets, "volumes": True}
    testbed.configure({"backup": backup, "addons": {"local-path": {}}})
    testbed.kbootstrap("up")


def rows(log: Callable[[str], None]) -> Iterator[Sequence[str]]:
    """Yield the header, and a row for each command."""
    with temporary_testbed("bench-size", "198.18.63.0/24", control_planes=1, workers=0) as testbed:
        install(testbed)
        benches = [Bench(testbed, factor, Timings(title, log)) for title, factor in FACTORS.items()]
        for task in TASKS:
            for bench in benches:
                task(bench)
    yield from table_rows([bench.timings for bench in benches])


def _objects(kind: str, field: str, numbers: range, size: int) -> Iterator[object]:
    for number in numbers:
        value = b64encode(random.Random(number).randbytes(size)).decode()
        yield {"apiVersion": "v1", "kind": kind, "metadata": {"name": f"item-{number}"}, field: {"value": value}}
