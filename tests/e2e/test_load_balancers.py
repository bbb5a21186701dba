"""Two load balancers, each with its own VIP, in front of a small cluster with two applications routed by hostname."""

import json
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from kbootstrap.components.node import node_ports
from kbootstrap.lab.spec import standard
from kbootstrap.pki.ca import CA
from tests.support.e2e.applications import (
    NAMES,
    NamedProbe,
    application,
    deploy,
    external_ca,
    in_inventory,
    renew,
    service,
    wait_for_answers,
)
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy
from tests.support.settings.applications import ADMIN

SUBNET = IPv4Network("198.18.54.0/24")
VIP, SECOND = str(SUBNET[100]), str(SUBNET[101])
LOG = "/var/log/kube-edge/access.log"

OWN_TLS_PORT = 30444
OWN_TLS = f"""\
apiVersion: v1
kind: Service
metadata: {{name: inner}}
spec: {{type: NodePort, ports: [{{port: 443, nodePort: {OWN_TLS_PORT}}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: inner, labels: {{kubernetes.io/service-name: inner}}}}
addressType: IPv4
ports: [{{port: 6443}}]
endpoints: [{{addresses: [ADDRESS]}}]
"""

INGRESS = """\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: admin}
spec:
  rules:
    - host: admin.example.com
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
"""
TRAEFIK_PORTS = (30008, 30043)

LOST_POWER_SECONDS = 2.0
HAND_OVER_SECONDS = 1.5
"""VRRP takes 0.1 to 0.65 s; clients on a busy machine take somewhat longer."""


@pytest.fixture(scope="module")
def outside() -> CA:
    return external_ca()


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory, outside: CA) -> Testbed:
    lab = standard(name=f"{PREFIX}lb", subnet=SUBNET, control_planes=1, workers=1, load_balancers=2)
    instances = {"second": {"vip": SECOND, "preferred": "lb2"}}
    settings = {"load_balancer": {"preferred": "lb1", "instances": instances}, "applications": in_inventory()}
    testbed = testbeds(lab, settings)
    renew(testbed.directory, outside)
    testbed.run("up").expect(0, "is ready")
    deploy(testbed)
    return testbed


@contextmanager
def clients(testbed: Testbed, outside: CA) -> Iterator[list[Probe]]:
    """Probe the API and one application at the first VIP, and the other application at the second."""
    api = Probe(VIP, 6443, testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"))
    probes = [api, application(outside, "shop", VIP), application(outside, "billing", SECOND)]
    with ExitStack() as stack:
        yield [stack.enter_context(probing(probe)) for probe in probes]


def holder(testbed: Testbed, vip: str) -> list[str]:
    """The load balancers that hold the VIP."""
    shown = testbed.on_all(f"ip -4 -oneline address show to {vip}/32", ["lb1", "lb2"])
    return [name for name, output in shown.items() if output]


def test_a_second_run_is_empty(testbed: Testbed) -> None:
    assert testbed.plan() == {}
    preferred = (["lb1"], ["lb2"])
    wait_until(
        lambda: (holder(testbed, VIP), holder(testbed, SECOND)) == preferred,
        seconds=60,
        what="each VIP is where it belongs",
    )
    testbed.run("status").expect(0, "healthy", f"VIP {VIP} on lb1", f"VIP {SECOND} on lb2")


def test_a_second_holder_of_an_additional_vip_is_reported(testbed: Testbed) -> None:
    testbed.ssh("lb1", f"ip address add {SECOND}/32 dev lo")
    try:
        testbed.run("status").expect(7, f"{SECOND}: more than one host holds the VIP: lb1, lb2")
    finally:
        testbed.ssh("lb1", f"ip address delete {SECOND}/32 dev lo")
    testbed.run("status").expect()


def test_each_name_has_its_certificate_at_every_vip(testbed: Testbed, outside: CA) -> None:
    serials = {name: {application(outside, name, vip).serial() for vip in (VIP, SECOND)} for name in NAMES}
    assert all(len(found) == 1 for found in serials.values())
    assert serials["shop"] != serials["billing"]
    with pytest.raises(ssl.SSLError, match=r"(?i)unrecognized"):
        application(outside, "nobody", VIP).serial()
    probe = application(outside, "shop", VIP)
    probe.ask()
    assert probe.failures() == []
    assert '"application":"shop"' in testbed.ssh("lb1", f"grep /health {LOG} | tail -1")


def test_a_renewed_certificate_breaks_no_request(testbed: Testbed, outside: CA) -> None:
    probe = application(outside, "shop", VIP)
    before = probe.serial()
    renew(testbed.directory, outside)
    with probe.connection() as line, clients(testbed, outside) as probes:
        line.settimeout(60)
        line.sendall(
            b"POST /health HTTP/1.1\r\nHost: shop.example.com\r\nContent-Length: 2\r\nConnection: close\r\n\r\n1"
        )
        testbed.run("up").expect(0)
        wait_until(lambda: probe.serial() != before, seconds=20, what="another certificate")
        line.sendall(b"2")
        assert b" 200 " in line.recv(200)
    broken = [request.error for one in probes for request in one.failures() if "Timeout" not in request.error]
    assert broken == [], "a busy machine's clients may wait too long; nobody may be refused or cut off"
    assert testbed.plan() == {}


def refusal(probe: NamedProbe) -> str:
    """The error of the TLS handshake, or an empty string if it succeeds."""
    try:
        probe.serial()
    except OSError as error:
        return str(error)
    return ""


def test_tls_passthrough(testbed: Testbed, outside: CA) -> None:
    """An apiserver behind a Service simulates an application that terminates TLS. Other clients are unaffected."""
    name, backend = "kubernetes.default.svc", testbed.spec.hosts["cp1"].address
    testbed.ssh("cp1", "kubectl apply -f -", stdin=OWN_TLS.replace("ADDRESS", str(backend)))
    inner = {"protocol": "tls", "server_names": [name], "node_port": OWN_TLS_PORT}
    probe = NamedProbe(VIP, 443, testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"), name=name)
    try:
        with clients(testbed, outside) as probes:
            testbed.change({"applications": {"inner": inner}})
            testbed.run("up").expect()
            wait_until(lambda: refusal(probe) == "", seconds=20, what="the application answers")
            testbed.write({})
            testbed.run("up").expect()
        assert [str(request) for one in probes for request in one.failures()] == []
        assert "unrecognized" in refusal(probe).lower()
    finally:
        testbed.kubectl("delete service/inner endpointslice/inner")


def test_an_upgrade_of_the_nginx_package_breaks_no_request(testbed: Testbed, outside: CA, tmp_path: Path) -> None:
    """Reinstalling the same version makes dpkg and the package's scripts do the same as an upgrade."""
    query = "dpkg-query --show --showformat='${db:Status-Abbrev} ${Package}=${Version}\\n' '*nginx*'"
    wanted = [line.split()[1] for line in testbed.ssh("lb1", query).splitlines() if line.startswith("ii")]
    subprocess.run(["apt-get", "download", "-o", "APT::Sandbox::User=root", *wanted], cwd=tmp_path, check=True)
    found = sorted(map(str, tmp_path.glob("*.deb")))
    assert len(found) == len(wanted) > 0
    with clients(testbed, outside) as probes:
        for name in ("lb2", "lb1"):
            subprocess.run(["scp", "-q", "-F", str(testbed.lab.ssh_config), *found, f"{name}:/run/"], check=True)
            testbed.ssh(name, "dpkg --install /run/*.deb")
            time.sleep(2)
    assert [str(request) for one in probes for request in one.failures()] == []
    assert "active" not in testbed.on_all("systemctl is-active nginx.service || true", ["lb1", "lb2"]).values()
    assert testbed.plan() == {}


def test_a_load_balancer_without_power(testbed: Testbed, outside: CA) -> None:
    with ExitStack() as afterwards, clients(testbed, outside) as probes:
        time.sleep(2)
        since = time.monotonic()
        afterwards.enter_context(testbed.without_power("lb1"))
        shown = f"ip -4 -oneline address show to {VIP}/32"
        wait_until(lambda: testbed.ssh("lb2", shown) != "", seconds=20, what="lb2 has the VIP")
        time.sleep(4)
    testbed.note("a load balancer without power: " + "; ".join(f"{one.port}: {one.silence():.2f} s" for one in probes))
    assert all(one.silence() < LOST_POWER_SECONDS for one in probes), [one.summary(since) for one in probes]
    wait_until(lambda: holder(testbed, VIP) == ["lb1"], seconds=60, what="the preferred one has it again")


def test_load_balancers_hand_over_before_they_reboot(testbed: Testbed, outside: CA) -> None:
    with clients(testbed, outside) as probes:
        since = time.monotonic()
        testbed.run("reboot", "--limit", "load-balancer").expect(0)
    testbed.note("load balancers rebooted: " + "; ".join(f"{one.port}: {one.silence():.2f} s" for one in probes))
    assert all(one.silence() < HAND_OVER_SECONDS for one in probes), [one.summary(since) for one in probes]
    testbed.run("verify").expect(0, "tests passed")


def test_an_application_without_a_service_is_named(testbed: Testbed) -> None:
    testbed.kubectl("delete service billing")
    try:
        testbed.run("verify").expect(7, f"https://billing.example.com at {VIP} (cp1): 502: no worker responds")
    finally:
        testbed.ssh("cp1", "kubectl apply -f -", stdin=service("billing"))
    testbed.run("verify").expect(0, "tests passed")


def accepting(testbed: Testbed, *ports: int) -> set[str]:
    """The nodes that accept a connection from this machine to one of these NodePorts."""

    def accepts(node: str, port: int) -> bool:
        try:
            socket.create_connection((str(testbed.spec.hosts[node].address), port), timeout=10).close()
        except ConnectionRefusedError:
            return False
        return True

    return {node for node in testbed.nodes for port in ports if accepts(node, port)}


def test_the_node_ports_accept_only_the_load_balancers(testbed: Testbed) -> None:
    assert accepting(testbed, *NAMES.values()) == set()
    testbed.ssh("w1", f"nft delete table inet {node_ports.TABLE}")
    assert accepting(testbed, *NAMES.values()) == {"w1"}
    testbed.run("status").expect(0, "their NodePorts on w1 accept anybody")
    testbed.run("verify").expect(7, "The NodePorts of applications refuse a pod")
    testbed.run("up").expect()
    assert accepting(testbed, *NAMES.values()) == set()
    with testbed.without_power("w1"):
        pass
    wait_for_answers(testbed)
    assert accepting(testbed, *NAMES.values()) == set()
    wait_until_healthy(testbed, seconds=120)


def test_traefik_believes_and_admits_only_the_load_balancers(testbed: Testbed) -> None:
    """`verify` tries it from pods."""
    client = str(testbed.spec.control_machine)
    testbed.change({"addons": {"traefik": {}}, "applications": {"admin": ADMIN | {"allowed_sources": [client]}}})
    testbed.run("up").expect()
    testbed.ssh("cp1", "kubectl apply -f -", stdin=INGRESS)

    def status() -> int:
        with closing(HTTPConnection(VIP, timeout=10)) as line:
            line.request("GET", "/health", headers={"Host": "admin.example.com", "X-Forwarded-For": "192.0.2.1"})
            return line.getresponse().status

    # Each of Traefik's pods loads the Ingress in its own time.
    wait_until(lambda: {status() for _ in range(20)} == {200}, seconds=30, what="Traefik responds on both nodes")
    log = testbed.kubectl("-n kube-system logs --selector=app.kubernetes.io/name=traefik --tail=-1")
    requests = [json.loads(line) for line in log.splitlines() if '"RequestPath":"/health"' in line]
    assert {request["ClientHost"] for request in requests} == {client}
    assert accepting(testbed, *TRAEFIK_PORTS) == set()
    testbed.run("verify").expect(0, "tests passed")
    testbed.require_converged()

    trusting = {"op": "add", "path": "/spec/template/spec/containers/0/args/-"}
    trusting["value"] = "--entryPoints.web.forwardedHeaders.insecure=true"
    testbed.kubectl("""-n kube-system patch configmap traefik -p '{"data": {"refusals.yaml": null}}'""")
    testbed.kubectl(f"-n kube-system patch deployment traefik --type=json -p '{json.dumps([trusting])}'")
    testbed.ssh("cp1", "kubectl -n kube-system rollout status deployment/traefik --timeout=200s", timeout=210)
    testbed.run("verify").expect(7, "Traefik refuses a pod", "Traefik replaces a pod's X-Forwarded-For")

    testbed.change({"applications": {"admin": None}})
    testbed.run("up").expect()
    assert accepting(testbed, *TRAEFIK_PORTS) == set(testbed.nodes)
    testbed.kubectl("delete ingress admin")
    testbed.write({})
    testbed.run("up", "--allow-data-loss").expect()


def test_a_new_load_balancer_is_admitted_by_a_run_that_is_limited_to_it(testbed: Testbed) -> None:
    larger = testbed.with_hosts(control_planes=1, workers=1, load_balancers=3)
    request = f"curl --silent --max-time 5 http://{testbed.spec.hosts['w1'].address}:{NAMES['shop']}/health"
    assert larger.ssh("lb3", request, check=False) == ""
    larger.run("up", "--limit", "load-balancer").expect()
    assert larger.ssh("lb3", request) == "OK"
    larger.run("node", "remove", "lb3", "--yes", "--no-verify").expect()
    assert larger.ssh("lb3", request, check=False) == ""
    testbed.write({})


def test_without_applications_the_filter_goes(testbed: Testbed) -> None:
    traces = f"nft list tables | grep {node_ports.TABLE}; ls {node_ports.RULES} /etc/systemd/system/{node_ports.UNIT}"
    testbed.write({"applications": None})
    testbed.run("up").expect()
    assert accepting(testbed, *NAMES.values()) == set(testbed.nodes)
    assert [testbed.ssh(node, traces, check=False) for node in testbed.nodes] == ["", ""]
    testbed.write({})
    testbed.run("up").expect()
    testbed.run("reset", "--yes").expect()
    assert [testbed.ssh(node, traces, check=False) for node in testbed.nodes] == ["", ""]
