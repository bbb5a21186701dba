"""Run commands under probes, and require that clients notice nothing."""

import base64
import http.client
import itertools
import json
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from uuid import uuid4

import yaml

from kbootstrap.cli.arguments.options import load
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.probes.cluster.pod import PodPace
from kbootstrap.probes.cluster.probing import ProbeSettings, probe_cluster
from kbootstrap.probes.kinds import POD_DNS
from kbootstrap.probes.reports.report import Report
from tests.support.e2e.applications import everywhere
from tests.support.e2e.probe import InTurn, Probe, Request, probing
from tests.support.e2e.testbed import Testbed

DNS_PROBE = "while sleep 0.2; do timeout 2 bash -c '</dev/tcp/10.96.0.10/53' && echo ok || echo failed; done"


CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


@dataclass(slots=True)
class Writer(Probe):
    """A probe that creates ConfigMaps, and remembers those that the API has acknowledged."""

    written: set[str] = field(default_factory=set)
    numbers: Iterator[int] = field(default_factory=lambda: itertools.count(time.time_ns()))

    def ask(self) -> None:
        began, name, tls = time.monotonic(), f"written-{next(self.numbers)}", self._context()
        try:
            with closing(http.client.HTTPSConnection(self.address, self.port, timeout=10, context=tls)) as line:
                body, headers = json.dumps({"metadata": {"name": name}}), {"Content-Type": "application/json"}
                line.request("POST", "/api/v1/namespaces/default/configmaps", body, headers)
                error = "" if (status := line.getresponse().status) == 201 else f"status {status}"
        except (OSError, http.client.HTTPException) as failure:
            error = f"{type(failure).__name__}: {failure}"
        self.written.update(() if error else (name,))
        self.requests.append(Request(began, time.monotonic(), error))


def old_kubeconfig(testbed: Testbed) -> tuple[str, Path]:
    """Return the CA and the credentials of the kubeconfig that kubeadm issued."""
    config = yaml.safe_load(testbed.ssh("cp1", "cat /root/.kube/config"))
    user, file = config["users"][0]["user"], testbed.directory / "old.pem"
    file.write_bytes(b"".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
    return base64.b64decode(config["clusters"][0]["cluster"]["certificate-authority-data"]).decode(), file


@contextmanager
def unnoticed(testbed: Testbed, what: str) -> Iterator[None]:
    """Require that no request to the application or to DNS fails, no container restarts and no write is lost."""
    containers = "get pods -l app=web -o jsonpath='{.items[*].status.containerStatuses[*].containerID}'"
    ca, credentials = old_kubeconfig(testbed)
    endpoint = yaml.safe_load(testbed.inventory.read_text())["cluster"]["endpoint"]
    writer = Writer(endpoint["address"], endpoint["port"], ca, interval=0.5, credentials=credentials)
    before, began = testbed.kubectl(containers), time.monotonic()
    testbed.ssh("w1", f'systemd-run --collect --unit=dns-probe -p StandardOutput=truncate:/run/dns sh -c "{DNS_PROBE}"')
    try:
        with probing(everywhere(testbed)) as application, probing(writer):
            yield
    finally:
        lookups = testbed.ssh("w1", "systemctl stop dns-probe; cat /run/dns").split()
    testbed.note(
        f"{what}: {time.monotonic() - began:.0f} s\napplication: {application.summary(began)}\n"
        f"API: {writer.summary(began)}\nDNS: {lookups.count('failed')} of {len(lookups)} connections failed"
    )
    assert (application.failures(), set(lookups), testbed.kubectl(containers)) == ([], {"ok"}, before)
    assert (
        writer.written - set(testbed.kubectl("get configmaps -o jsonpath='{.items[*].metadata.name}'").split()) == set()
    )
    assert not writer.requests[-1].error, "kubeadm's kubeconfig no longer works"


@dataclass(slots=True)
class Writes(InTurn):
    """Creates a ConfigMap and reads it back; `written` are the names that were acknowledged."""

    written: set[str] = field(default_factory=set)

    def ask_host(self, host: str) -> str:
        name = f"probe-{uuid4().hex}"
        body = json.dumps({"metadata": {"name": name}})
        for method, path, sent, expected in (
            ("POST", CONFIG_MAPS, body, 201),
            ("GET", f"{CONFIG_MAPS}/{name}", None, 200),
        ):
            connection = http.client.HTTPSConnection(host, self.port, timeout=self.timeout, context=self._context())
            try:
                connection.request(method, path, sent, {"Content-Type": "application/json"})
                response = connection.getresponse()
                if response.status != expected:
                    return f"{method}: {response.status} {response.read(300)!r}"
            finally:
                connection.close()
            self.written.add(name)
        return ""


@contextmanager
def under_probes(testbed: Testbed) -> Iterator[None]:
    """Assert that no request through the VIP fails in the block, and that no acknowledged write is lost."""
    credentials, vip = testbed.directory / "admin.pem", str(testbed.spec.vip)
    decode = (
        'for k in certificate key; do sed -n "s/.*client-$k-data: //p" /etc/kubernetes/admin.conf | base64 -d; done'
    )
    credentials.write_text(testbed.ssh("cp1", decode) + "\n")
    ca = testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt")
    probe = Writes(vip, 6443, ca, interval=0.3, timeout=30, credentials=credentials, hosts=(vip,))
    began = time.monotonic()
    try:
        with probing(probe):
            yield
    finally:
        testbed.note(probe.summary(began)[:2000])
    assert probe.failures() == []
    assert {f"configmap/{name}" for name in probe.written} <= {*testbed.kubectl("get configmaps --output=name").split()}


def up_under_probes(testbed: Testbed, *, from_pod: bool = False) -> None:
    """Run `up` under probes, none of which may fail."""
    cluster = load(testbed.inventory)
    settings = ProbeSettings(rate=10, entry="endpoint", pod=PodPace(rate=5) if from_pod else None)
    with (
        connect_hosts(cluster) as connections,
        probe_cluster(cluster, connections, lambda _: None, settings) as recording,
    ):
        testbed.run("up").expect(0, "is ready")
    seen = Report.of("up", [], recording.observation()).summary
    failed = {probe.name: probe.failed for probe in seen.probes}
    testbed.note(f"failed of sent requests: { {probe.name: (probe.failed, probe.requests) for probe in seen.probes} }")
    assert seen.unnoticed, seen.problems
    assert not from_pod or failed[POD_DNS] == 0
