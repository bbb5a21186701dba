"""Clients that run throughout a key rotation, and the credentials that a thief has from before it."""

import base64
import http.client
import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.events import ignore
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.model.load import load_inventory
from kbootstrap.pki.encryption import parse_encryption
from kbootstrap.pki.kubeconfig import parse_credentials
from kbootstrap.probes.cluster.image import serve_image
from tests.support.e2e.probe import InTurn, Probe, probing
from tests.support.e2e.testbed import Testbed

PKI = "/etc/kubernetes/pki"
NAMESPACE = "/api/v1/namespaces/kube-system"
NODE_PORT, CLIENT_PORT = 31840, 31841
REFUSED = (401, "no connection")
APPLICATION = "--namespace=rotating"


SECONDS = 1800


class ApplicationProbe(InTurn):
    """Requests a NodePort on each host in turn. Like client-go, it repeats a request that is told to come back."""

    def ask_host(self, host: str) -> str:
        for _ in range(10):
            connection = http.client.HTTPConnection(host, self.port, timeout=self.timeout)
            try:
                connection.request("GET", self.path)
                response = connection.getresponse()
                body = response.read(200)
            finally:
                connection.close()
            if response.status != 429 or not (seconds := response.getheader("Retry-After")):
                break
            time.sleep(int(seconds))
        return "" if response.status == 200 else f"status {response.status}: {body!r}"


def address(testbed: Testbed, host: str) -> str:
    return str(load_inventory(testbed.inventory).host(host).address)


def admin_credentials(testbed: Testbed, file: Path, name: str = "admin", host: str = "cp1") -> Path:
    """Save the client certificate and key of a host's kubeconfig."""
    found = parse_credentials(testbed.ssh(host, f"cat /etc/kubernetes/{name}.conf").encode())
    file.with_suffix(".new").write_bytes(found.certificate + found.key)
    return file.with_suffix(".new").replace(file)


def deploy(testbed: Testbed) -> None:
    """Create a web server, a pod that passes requests to the API with its own token, and Secrets."""
    cluster = load_inventory(testbed.inventory)
    with connect_reachable(cluster) as (connections, _), serve_image(cluster, connections, ignore) as image:
        for connection in connections.values():
            image.import_on(connection)
    run = f"--image={image.reference} -- /agnhost"
    token = {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "kubernetes.io/service-account-token",
        "metadata": {"name": "legacy", "annotations": {"kubernetes.io/service-account.name": "default"}},
    }
    client = {
        "nodeName": "cp2",
        "volumes": [{"name": "kubectl", "hostPath": {"path": str(KUBECTL.path())}}],
        "containers": [
            {
                "name": "client",
                "image": image.reference,
                "command": ["/kubectl", "proxy", "--address=0.0.0.0", "--port=8001", "--accept-hosts=."],
                "volumeMounts": [{"name": "kubectl", "mountPath": "/kubectl"}],
                "readinessProbe": {"tcpSocket": {"port": 8001}, "periodSeconds": 2, "timeoutSeconds": 5},
            }
        ],
    }
    labels = {"app": "client"}
    template = {"metadata": {"labels": labels}, "spec": client}
    deployment = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "client"},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    }
    script = f"""\
k() {{ kubectl {APPLICATION} "$@"; }}
kubectl delete namespace rotating --ignore-not-found
kubectl create namespace rotating
k create deployment web --replicas=2 {run} netexec
k create service nodeport web --tcp=8080 --node-port={NODE_PORT}
k create rolebinding client --clusterrole=view --serviceaccount=rotating:default
echo '{json.dumps(deployment)}' | k create -f -
k create service nodeport client --tcp=8001 --node-port={CLIENT_PORT}
k create secret generic password --from-literal=value=swordfish
k create secret generic scraper --from-file={PKI}/etcd/healthcheck-client.crt
k rollout status deployment --timeout=100s
echo '{json.dumps(token)}' | k create -f -
"""
    testbed.ssh("cp1", "sh -eu", stdin=script, timeout=240)


@contextmanager
def without_failed_requests(testbed: Testbed) -> Iterator[None]:
    """Fail unless the API, the application and the pod's own requests all succeed throughout.

    The API's client takes each new certificate from admin.conf, but goes on trusting only the CA that it began with.
    """
    file, stop = admin_credentials(testbed, testbed.directory / "current.pem"), threading.Event()

    def follow() -> None:
        while not stop.wait(5):
            admin_credentials(testbed, file)

    timing = {"interval": 0.1, "timeout": 5.0}
    api = Probe(
        str(testbed.spec.vip), 6443, testbed.ssh("cp1", f"cat {PKI}/ca.crt"), path=NAMESPACE, credentials=file, **timing
    )
    nodes = tuple(address(testbed, node) for node in testbed.nodes)
    application = ApplicationProbe("", NODE_PORT, "", hosts=nodes, path="/hostname", **timing)
    own = "/api/v1/namespaces/rotating/services/web"
    client = ApplicationProbe("", CLIENT_PORT, "", hosts=nodes, path=own, interval=0.5, timeout=5.0)
    pods = f"get pods {APPLICATION} --output=jsonpath={{..containerID}}"
    containers, probes = testbed.kubectl(pods), {"API": api, "application": application, "pod": client}
    follower = threading.Thread(target=follow)
    follower.start()
    try:
        with probing(api), probing(application), probing(client):
            yield
    finally:
        stop.set()
        follower.join()
    report = "\n".join(f"{name}: {probe.summary(probe.requests[0].began)}" for name, probe in probes.items())
    testbed.note(report)
    assert not any(probe.failures() for probe in probes.values()), report
    assert testbed.kubectl(pods) == containers


@dataclass(frozen=True, slots=True)
class Stolen:
    """Copies of credentials of every kind: requests that use them, by name, and the encryption key's name."""

    requests: dict[str, tuple[str, int, str, Path | None, dict[str, str]]]
    encryption_key: str
    cas: tuple[str, ...]

    def responses(self) -> dict[str, int | str]:
        """The status of each request."""
        return {name: request_status(*request) for name, request in self.requests.items()}


def steal(testbed: Testbed) -> Stolen:
    def pair(stem: str) -> Path:
        file = testbed.directory / f"stolen-{stem}.pem"
        file.write_text(testbed.ssh("cp1", f"cat {PKI}/{stem}.crt {PKI}/{stem}.key"))
        return file

    def bearer(token: str) -> dict[str, str]:
        return {"Authorization": f"Bearer {token}"}

    vip, cp1 = str(testbed.spec.vip), address(testbed, "cp1")
    admin = admin_credentials(testbed, testbed.directory / "stolen-admin.pem")
    kubelet = admin_credentials(testbed, testbed.directory / "stolen-kubelet.pem", "kubelet", "w1")
    legacy = base64.b64decode(testbed.kubectl(f"get secret legacy {APPLICATION} -o jsonpath={{.data.token}}")).decode()
    proxied = {"X-Remote-User": "thief", "X-Remote-Group": "system:masters"}
    requests = {
        "admin.conf": (vip, 6443, NAMESPACE, admin, {}),
        "kubelet.conf": (vip, 6443, "/api/v1/nodes/w1", kubelet, {}),
        "admin.conf at a kubelet": (cp1, 10250, "/pods", admin, {}),
        "etcd client": (cp1, 2379, "/version", pair("apiserver-etcd-client"), {}),
        "front proxy": (vip, 6443, NAMESPACE, pair("front-proxy-client"), proxied),
        "token": (vip, 6443, "/api", None, bearer(testbed.kubectl("create token default --duration=24h"))),
        "token Secret": (vip, 6443, "/api", None, bearer(legacy)),
    }
    config = parse_encryption(testbed.ssh("cp1", "cat /etc/kubernetes/encryption.yaml").encode())
    cas = tuple(testbed.ssh("cp1", f"sed -n 2p {PKI}/{name}.crt") for name in ("ca", "front-proxy-ca"))
    stolen = Stolen(requests, config.providers("secrets")[0].name, cas)
    assert set(stolen.responses().values()) == {200}, stolen.responses()
    return stolen


def require_worthless(testbed: Testbed, stolen: Stolen) -> None:
    """Fail unless all stolen credentials are refused, and etcd's databases have nothing for the stolen key."""
    responses = stolen.responses()
    assert all(status in REFUSED for status in responses.values()), responses
    trusted = testbed.kubectl("get configmap extension-apiserver-authentication --namespace=kube-system -o yaml")
    assert not [ca for ca in stolen.cas if ca in trusted]
    files = "/var/lib/etcd/member/snap/db /etc/kubernetes/encryption.yaml"
    counts = testbed.on_all(f"cat {files} | grep -ac {stolen.encryption_key} || true", testbed.control_planes)
    assert set(counts.values()) == {"0"}, counts
    assert testbed.kubectl(f"get secret password {APPLICATION} -o go-template='{{{{base64decode .data.value}}}}'") == (
        "swordfish"
    )


def request_status(host: str, port: int, path: str, credentials: Path | None, headers: dict[str, str]) -> int | str:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if credentials:
        context.load_cert_chain(credentials)
    connection = http.client.HTTPSConnection(host, port, timeout=10, context=context)
    try:
        connection.request("GET", path, headers=headers)
        return connection.getresponse().status
    except ssl.SSLError, ConnectionResetError, BrokenPipeError:
        return "no connection"
    finally:
        connection.close()
