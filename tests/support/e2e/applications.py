"""Two HTTPS applications at the edge, each with its own certificate, and probes for them."""

import http.client
import socket
import ssl
import time
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from kbootstrap.pki.ca import CA
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.e2e.probe import InTurn, Probe, Request
from tests.support.e2e.testbed import Testbed

NAMES = {"shop": 30080, "billing": 30081}
"""The applications, and their NodePorts."""

PROBES = tuple(f"edge.{name}" for name in sorted(NAMES))
"""Names of kbootstrap's probes for the applications, in report order."""

APPLICATION = """\
apiVersion: v1
kind: ConfigMap
metadata: {name: corefile}
data: {Corefile: ".:1053 {\\n  health :8080\\n}\\n"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
      containers:
        - name: web
          image: IMAGE
          imagePullPolicy: IfNotPresent
          args: [-conf, /etc/coredns/Corefile]
          readinessProbe: {httpGet: {path: /health, port: 8080}, periodSeconds: 1}
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          volumeMounts: [{name: corefile, mountPath: /etc/coredns}]
      volumes: [{name: corefile, configMap: {name: corefile}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
"""
SERVICE = """\
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: PORT}]}
"""
"""Uses the CoreDNS image, which is on every node and can be configured to serve HTTP."""


@dataclass(slots=True)
class NamedProbe(Probe):
    """A probe that requests an application by its hostname."""

    name: str = ""

    def ask(self) -> None:
        began, error = time.monotonic(), ""
        try:
            with self.connection() as line:
                line.sendall(f"GET /health HTTP/1.1\r\nHost: {self.name}\r\nConnection: close\r\n\r\n".encode())
                response = line.recv(200)
                error = "" if b" 200 " in response else f"received {response[:40]!r}"
        except OSError as failure:
            error = f"{type(failure).__name__}: {failure}"
        self.requests.append(Request(began, time.monotonic(), error))

    def connection(self) -> ssl.SSLSocket:
        """Return an open TLS connection."""
        raw = socket.create_connection((self.address, self.port), timeout=self.timeout)
        return self._context().wrap_socket(raw, server_hostname=self.name)

    def serial(self) -> str:
        """Return the serial number of the served certificate."""
        with self.connection() as line:
            return str((line.getpeercert() or {})["serialNumber"])


class AtNodes(InTurn):
    """A probe that requests the application at the NodePort of each node."""

    def ask_host(self, host: str) -> str:
        with closing(http.client.HTTPConnection(host, self.port, timeout=self.timeout)) as line:
            line.request("GET", "/health")
            status = line.getresponse().status
        return "" if status == 200 else f"status {status}"


def everywhere(testbed: Testbed) -> AtNodes:
    """Return a probe that requests the deployed application on every node."""
    nodes = tuple(str(testbed.spec.hosts[name].address) for name in testbed.nodes)
    return AtNodes("", next(iter(NAMES.values())), "", interval=0.1, hosts=nodes)


def external_ca() -> CA:
    """Return the CA that issues the applications' certificates."""
    return create_pki("outside", datetime.now(UTC), 365).kubernetes


def in_inventory() -> dict[str, Any]:
    """Return the applications' inventory settings; their files are next to the inventory."""
    return {
        name: {
            "server_names": [f"{name}.example.com"],
            "certificate": f"{name}.crt",
            "key": f"{name}.key",
            "node_port": port,
        }
        for name, port in NAMES.items()
    }


def renew(directory: Path, outside: CA) -> None:
    """Write new certificates and keys next to the inventory, as a user would."""
    for name in NAMES:
        spec = CertificateSpec(name, names=(f"{name}.example.com",), server=True)
        certificate, key = issue_certificate(outside, spec, datetime.now(UTC), 90)
        (directory / f"{name}.crt").write_bytes(certificate)
        (directory / f"{name}.key").write_bytes(key)
        (directory / f"{name}.key").chmod(0o600)


def deploy(testbed: Testbed) -> None:
    """Deploy two pods, and a Service for each name that is reachable on every node."""
    image = testbed.kubectl(
        "-n kube-system get deployment coredns -o jsonpath='{.spec.template.spec.containers[0].image}'"
    )
    testbed.ssh("cp1", "kubectl apply -f -", stdin=APPLICATION.replace("IMAGE", image) + "".join(map(service, NAMES)))
    testbed.ssh("cp1", "kubectl rollout status deployment/web --timeout=120s", timeout=130)
    wait_for_answers(testbed)


def wait_for_answers(testbed: Testbed) -> None:
    """Wait until the application responds at its NodePorts on every node."""
    ports = f"http://$(hostname --all-ip-addresses | cut -d' ' -f1):{{{','.join(map(str, NAMES.values()))}}}/"
    testbed.on_all(f"curl --silent --show-error --retry 30 --retry-delay 1 --retry-all-errors {ports}", testbed.nodes)


def service(name: str) -> str:
    """An application's Service."""
    return SERVICE.replace("NAME", name).replace("PORT", str(NAMES[name]))


def application(outside: CA, name: str, vip: str) -> NamedProbe:
    return NamedProbe(vip, 443, outside.certificate.decode(), name=f"{name}.example.com")
