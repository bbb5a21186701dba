"""The API and DNS move to another service CIDR while a real kube-proxy routes requests to them. No hosts or pods."""

import ctypes
import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.e2e.service_trial import NEW, OLD, trial_of
from tests.support.e2e.waiting import wait_until

HOST = "198.18.0.11"
"""The first control-plane host's address, to which the API's Service routes while it is recreated."""

OBJECTS = f"""\
apiVersion: v1
kind: Node
metadata: {{name: n1}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{name: default, namespace: kube-system}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: kubernetes, namespace: default, labels: {{kubernetes.io/service-name: kubernetes}}}}
addressType: IPv4
endpoints: [{{addresses: [{HOST}]}}]
ports: [{{name: https, port: 6443, protocol: TCP}}]
---
apiVersion: v1
kind: Service
metadata: {{name: kube-dns, namespace: kube-system}}
spec:
  clusterIP: 10.0.0.10
  selector: {{k8s-app: kube-dns}}
  ports: [{{name: dns, port: 53, targetPort: dns, protocol: UDP}}]
"""
"""Includes the API's EndpointSlice, which the apiservers normally write but do not here."""

POD = """\
apiVersion: v1
kind: Pod
metadata: {name: dns, namespace: kube-system, labels: {k8s-app: kube-dns}}
spec:
  nodeName: n1
  automountServiceAccountToken: false
  containers: [{name: dns, image: none, ports: [{name: dns, containerPort: 1053, protocol: UDP}]}]
"""

RUNNING = {
    "phase": "Running",
    "podIP": HOST,
    "podIPs": [{"ip": HOST}],
    "conditions": [{"type": "Ready", "status": "True"}],
}


@contextmanager
def network_of_its_own() -> Iterator[None]:
    """Isolate this thread and its children in a network namespace with loopback and an unconnected interface."""
    libc, network = ctypes.CDLL(None, use_errno=True), 0x40000000  # CLONE_NEWNET
    with Path(f"/proc/self/task/{threading.get_native_id()}/ns/net").open() as before:
        assert libc.unshare(network) == 0, os.strerror(ctypes.get_errno())
        try:
            for words in (
                "link set lo up", "link add d0 type veth peer name d1", "link set d1 up", "link set d0 up",
                f"address add {HOST}/24 dev d0", "route add default dev d0",
            ):  # fmt: skip
                subprocess.run(["ip", *words.split()], check=True)
            yield
        finally:
            assert libc.setns(before.fileno(), network) == 0, os.strerror(ctypes.get_errno())


def endpoints() -> None:
    """Start a fake API and DNS server that respond with ok until the tests end."""
    api, dns = socket.create_server((HOST, 6443)), socket.socket(type=socket.SOCK_DGRAM)
    dns.bind((HOST, 1053))

    def serve_api() -> None:
        while True:
            with api.accept()[0] as client:
                client.sendall(b"ok")

    def serve_dns() -> None:
        while True:
            dns.sendto(b"ok", dns.recvfrom(1)[1])

    for serve in (serve_api, serve_dns):
        threading.Thread(target=serve, daemon=True).start()


def api_at(address: str) -> None:
    with socket.create_connection((address, 443), timeout=1) as client:
        assert client.recv(2) == b"ok"


def dns_at(address: str) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(1)
        client.connect((address, 53))
        client.send(b"?")
        assert client.recv(2) == b"ok"


def answers(api: str, dns: str) -> bool:
    """Whether both the API and DNS respond."""
    try:
        api_at(api)
        dns_at(dns)
    except OSError:
        return False
    return True


@contextmanager
def probing(ask: Callable[[str], None], address: str, failures: list[str]) -> Iterator[None]:
    """Repeat a request during the block, each time on a new connection."""
    done = threading.Event()

    def run() -> None:
        while not done.wait(0.02):
            try:
                ask(address)
            except OSError as error:
                failures.append(f"{time.strftime('%X')} {ask.__name__} {address}: {error!r}")

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@pytest.mark.parametrize("mode", ["nftables", "iptables"])
def test_the_api_and_dns_keep_responding_at_their_former_addresses(mode: str, tmp_path: Path) -> None:
    with network_of_its_own(), trial_of(tmp_path) as trial:
        endpoints()
        trial.second_apiserver(NEW)
        trial.without_the_first()
        trial.ask("apply", "--filename=-", stdin=OBJECTS)
        trial.ask("apply", "--filename=-", stdin=POD)
        status = json.dumps({"status": RUNNING})
        trial.ask("patch", "pod", "dns", "-n=kube-system", "--subresource=status", "--type=merge", f"--patch={status}")
        trial.proxy("n1", mode)
        wait_until(lambda: answers("10.0.0.1", "10.0.0.10"), seconds=60, what="kube-proxy's rules")
        failures: list[str] = []
        with probing(api_at, "10.0.0.1", failures), probing(dns_at, "10.0.0.10", failures):
            trial.up({"services": NEW, "former_services": [OLD]})
        assert failures == []
        assert answers("10.97.0.1", "10.97.0.10")
