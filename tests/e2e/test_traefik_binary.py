"""Traefik with the add-on's flags and RBAC permissions: readiness, routing and shutdown."""

import json
import ssl
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socket import create_connection
from threading import Thread
from time import sleep

import pytest
import yaml

from kbootstrap.pki.create import create_pki
from tests.support.contracts.apiserver import KUBECONFIG, Apiserver, apiserver
from tests.support.contracts.cached import program
from tests.support.image_archive import read_file
from tests.support.settings.addons import ADDONS, objects
from tests.support.settings.applications import ADMIN, NOW, behind_traefik, write_certificate
from tests.support.ssh.server import free_port
from tests.support.waiting import until

__all__ = ["apiserver"]

SHOP = "shop.example.com"
SHOP_INGRESS = """\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, namespace: kube-system}
spec:
  tls: [{hosts: [shop.example.com], secretName: shop}]
  rules:
    - host: shop.example.com
      http: {paths: [{path: /a, pathType: Prefix, backend: {service: {name: traefik-ping, port: {name: ping}}}}]}
"""
TWO_PODS = """\
http:
  routers: {two: {rule: Host(`two`), service: two}}
  services: {two: {loadBalancer: {servers: [{url: "http://127.0.0.1:1"}, {url: "http://ADDRESS:PORT"}]}}}
"""
ADDRESS, OF_INSTANCE = "127.0.1.9", "127.0.1.10"
"""The Services' address, where the test serves what kube-proxy would forward."""
IN_A_NAMESPACE = """\
apiVersion: v1
kind: Service
metadata: {name: shop, namespace: NAMESPACE}
spec: {selector: {app: none}, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: in-NAMESPACE, namespace: NAMESPACE}
spec:
  ingressClassName: traefik-shop
  rules:
    - host: NAMESPACE.example.com
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
"""
SLOW_SECONDS = 3

NODE, ALLOWED_POD, OTHER_POD = "127.244.1.1", "127.244.2.9", "127.244.1.9"
CLUSTER = behind_traefik(
    addons=ADDONS.settings.addons,
    network={"pods": "127.244.0.0/16"},
    applications={
        "admin": ADMIN | {"server_names": ["*.admin.example.com"], "allowed_sources": ["127.244.2.0/24"]},
        "help": ADMIN | {"server_names": ["help.admin.example.com"]},
        "vault": ADMIN | {"protocol": "tls", "server_names": ["vault.example.com"], "allowed_sources": ["192.0.2.1"]},
    },
)


class Pod(BaseHTTPRequestHandler):
    """A backend of the Service that returns the request headers it received."""

    def do_GET(self) -> None:
        sleep(SLOW_SECONDS if self.path == "/a/slow" else 0)
        body = json.dumps(dict(self.headers)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Suppress logging."""


@dataclass(frozen=True)
class Traefik:
    """A running Traefik, and its ports by entry point name."""

    process: subprocess.Popen[bytes]
    ports: dict[str, int]

    def ask(self, path: str, host: str = SHOP, port: str = "web", source: str = NODE) -> tuple[int, dict[str, str]]:
        """Return the status (0 without a response) and the headers that the application received."""
        connection = HTTPConnection("127.0.0.1", self.ports[port], timeout=30, source_address=(source, 0))
        forwarded = {"X-Forwarded-Proto": "https", "X-Forwarded-For": "192.0.2.1", "X-Real-IP": "192.0.2.1"}
        try:
            if port == "websecure":
                connection.connect()
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
                connection.sock = context.wrap_socket(connection.sock, server_hostname=SHOP)
            connection.request("GET", path, headers={"Host": host, **forwarded})
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read()) if answer.status == 200 and port == "web" else {}
        except OSError:
            return 0, {}

    def startup(self, namespace: str = "kube-system") -> int:
        """Return the status that the startup probe gets."""
        return self.ask("/ping", f"traefik.{namespace}", "startup")[0]


@dataclass(frozen=True)
class Installed:
    """A directory with the files that a pod would have, and the container's flags."""

    directory: Path
    flags: tuple[str, ...]

    @contextmanager
    def running(self, kubeconfig: str = "own") -> Iterator[Traefik]:
        ports = {name: free_port() for name in ("web", "websecure", "traefik", "startup", "metrics")}
        listening = (f"--entryPoints.{name}.address=127.0.0.1:{port}" for name, port in ports.items())
        environment = {"KUBECONFIG": str(self.directory / kubeconfig)}
        with subprocess.Popen([self.directory / "traefik", *self.flags, *listening], env=environment) as process:
            try:
                one = Traefik(process, ports)
                until(lambda: one.ask("/ping", port="traefik")[0] == 200, 30)
                yield one
            finally:
                process.kill()


@contextmanager
def answering(address: str) -> Iterator[int]:
    """The port on which the pods respond."""
    with ThreadingHTTPServer((address, 0), Pod) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


@dataclass(frozen=True)
class Administrator:
    """An API client with admin permissions, and a working directory for Traefik."""

    directory: Path
    port: int

    @property
    def kubeconfig(self) -> str:
        return KUBECONFIG.replace("PORT", str(self.port)).replace("token: manager", "token: secret")

    def kubectl(self, *arguments: str, text: str = "") -> str:
        (self.directory / "admin").write_text(self.kubeconfig)
        line = (program("kubectl"), f"--kubeconfig={self.directory}/admin", *arguments)
        return subprocess.run(line, input=text, capture_output=True, text=True, check=True).stdout.strip()

    def apply(self, *manifests: str) -> None:
        self.kubectl("apply", "--server-side", "--filename=-", text="---\n".join(manifests))

    def install(self, name: str, address: str, pods: int) -> Installed:
        """Apply the objects of the add-on or of an instance, and use its service account's token."""
        _unpack(self.directory)
        items = objects(name, CLUSTER)
        made = {(item["kind"], item["metadata"]["name"]): item for item in items}
        service = made["Service", "traefik-ping"]["spec"]
        service |= {"clusterIP": address, "ports": [{**service["ports"][0], "port": pods}]}
        self.apply(*map(yaml.safe_dump, items))
        namespace = made["Deployment", "traefik"]["metadata"]["namespace"]
        token = self.kubectl("create", "token", "traefik", f"--namespace={namespace}")
        (self.directory / "own").write_text(self.kubeconfig.replace("token: secret", f"token: {token}"))
        (self.directory / "nowhere").write_text(self.kubeconfig.replace(str(self.port), str(free_port())))
        config = self.directory / "config"
        config.mkdir()
        for file, content in made["ConfigMap", "traefik"]["data"].items():
            (config / file).write_text(content)
        [container] = made["Deployment", "traefik"]["spec"]["template"]["spec"]["containers"]
        flags = (flag.replace("=/config", f"={config}") for flag in container["args"] if ".address=" not in flag)
        return Installed(self.directory, tuple(flag.replace("GraceTimeout=10s", "GraceTimeout=2s") for flag in flags))


@pytest.fixture(scope="module")
def installed(apiserver: Apiserver, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installed]:
    """The add-on, and an application with a certificate."""
    administrator = Administrator(tmp_path_factory.mktemp("traefik"), apiserver.port)
    directory = administrator.directory
    with answering(ADDRESS) as pods:
        one = administrator.install("traefik", ADDRESS, pods)
        (directory / "config/two.yaml").write_text(TWO_PODS.replace("ADDRESS", ADDRESS).replace("PORT", str(pods)))
        write_certificate(directory, create_pki("demo", NOW, 10).kubernetes, "shop", SHOP)
        files = (f"--cert={directory}/shop.crt", f"--key={directory}/shop.key")
        administrator.kubectl("create", "secret", "tls", "shop", "--namespace=kube-system", *files)
        administrator.apply(SHOP_INGRESS)
        yield one


def _unpack(directory: Path) -> None:
    """Extract the binary from the cached image."""
    (directory / "traefik").write_bytes(read_file(program("traefik"), "traefik"))
    (directory / "traefik").chmod(0o755)


def test_it_is_ready_when_it_knows_the_ingresses(installed: Installed) -> None:
    """Traefik's own /ping reports ready earlier, possibly by hours."""
    with installed.running("nowhere") as one:
        sleep(1)
        assert one.startup() == 404
    with installed.running() as one:
        until(lambda: one.startup() == 200)


def test_an_application_has_its_name_its_path_and_its_certificate(installed: Installed, apiserver: Apiserver) -> None:
    with installed.running() as one:
        until(lambda: one.startup() == 200)
        assert [one.ask(path)[0] for path in ("/a", "/a/b", "/ab", "/")] == [200, 200, 404, 404]
        assert one.ask("/a", "other.example.com")[0] == 404
        assert one.ask("/a")[1]["X-Forwarded-Proto"] == "https", "the load balancer's header is kept"
        trust = ssl.create_default_context(cafile=str(installed.directory / "shop.crt"))
        with create_connection(("127.0.0.1", one.ports["websecure"])) as plain:
            trust.wrap_socket(plain, server_hostname=SHOP).close()
        ingress = apiserver.ask("/apis/networking.k8s.io/v1/namespaces/kube-system/ingresses/shop")
        assert ingress["status"] == {"loadBalancer": {"ingress": [{"ip": "198.18.0.100"}]}}


def test_only_a_node_is_believed(installed: Installed) -> None:
    with installed.running() as one:
        until(lambda: one.startup() == 200)
        seen = [one.ask("/a", source=source)[1] for source in (NODE, OTHER_POD)]
    assert [(headers["X-Forwarded-For"], headers["X-Real-Ip"], headers["X-Forwarded-Proto"]) for headers in seen] == [
        (f"192.0.2.1, {NODE}", "192.0.2.1", "https"),
        (OTHER_POD, OTHER_POD, "http"),
    ]


def test_a_restricted_name_is_refused_to_those_who_have_not_passed_its_check(installed: Installed) -> None:
    """No Ingress has these names, so a request that is not refused gets 404."""
    expected = {
        ("/", "a.admin.example.com", "web", NODE): 404,
        ("/", "a.admin.example.com", "web", ALLOWED_POD): 404,
        ("/", "a.admin.example.com", "websecure", ALLOWED_POD): 404,
        ("/", "a.admin.example.com", "web", OTHER_POD): 403,
        ("/", "A.Admin.example.com.:80", "web", OTHER_POD): 403,
        ("/", "a.admin.example.com", "websecure", OTHER_POD): 403,
        ("/", "a.admin.example.com", "websecure", NODE): 403,
        ("/", "help.admin.example.com", "web", OTHER_POD): 404,
        ("/", "vault.example.com", "websecure", NODE): 404,
        ("/", "vault.example.com", "websecure", ALLOWED_POD): 403,
        ("/", "vault.example.com", "web", NODE): 403,
        ("/.well-known/acme-challenge/a-b_1", "vault.example.com", "web", NODE): 404,
        ("/.well-known/acme-challenge/../../a", "vault.example.com", "web", NODE): 403,
    }
    with installed.running() as one:
        until(lambda: one.startup() == 200)
        assert {request: one.ask(*request)[0] for request in expected} == expected


def test_another_pod_gets_what_one_does_not_accept(installed: Installed) -> None:
    with installed.running() as one:
        until(lambda: one.ask("/", "two")[0] == 200)
        assert {one.ask("/", "two")[0] for _ in range(20)} == {200}


def test_a_terminating_pod_serves_all_requests(installed: Installed) -> None:
    """Covers existing clients, and new ones that arrive before kube-proxy is updated."""
    with installed.running() as one, ThreadPoolExecutor() as pool:
        until(lambda: one.startup() == 200)
        slow = pool.submit(one.ask, "/a/slow")
        sleep(0.5)
        one.process.terminate()
        sleep(1)
        assert one.ask("/a")[0] == 200
        assert slow.result()[0] == 200
        assert one.process.wait(30) == 0


def test_an_instance_serves_its_namespaces_and_reads_no_others(apiserver: Apiserver, tmp_path: Path) -> None:
    administrator = Administrator(tmp_path, apiserver.port)
    for namespace in ("shop", "shop-test", "other"):
        administrator.kubectl("create", "namespace", namespace)
        administrator.apply(IN_A_NAMESPACE.replace("NAMESPACE", namespace))
    with answering(OF_INSTANCE) as pods:
        installed = administrator.install("traefik-shop", OF_INSTANCE, pods)
        with installed.running() as one:
            until(lambda: one.startup("traefik-shop") == 200)
            hosts = (f"{namespace}.example.com" for namespace in ("shop", "shop-test", "other"))
            assert [one.ask("/", host)[0] for host in hosts] == [503, 503, 404], "503: it knows it, and there is no pod"
    may = ("auth", "can-i", "list", "secrets", "--as=system:serviceaccount:traefik-shop:traefik")
    assert administrator.kubectl(*may, "--namespace=shop") == "yes"
    with pytest.raises(subprocess.CalledProcessError):
        administrator.kubectl(*may, "--namespace=other")
