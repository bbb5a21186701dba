"""A real kube-apiserver on loopback."""

import json
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.components.control_plane.kube_controller_manager import USER
from kbootstrap.pki.create import create_pki
from tests.support.contracts.cached import program
from tests.support.contracts.etcd import running
from tests.support.ssh.server import free_port
from tests.support.waiting import until

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
KUBECONFIG = """\
clusters: [{name: demo, cluster: {server: "https://127.0.0.1:PORT", insecure-skip-tls-verify: true}}]
users: [{name: manager, user: {token: manager}}]
contexts: [{name: demo, context: {cluster: demo, user: manager}}]
current-context: demo
"""


@dataclass(frozen=True)
class Apiserver:
    port: int

    def ask(self, path: str, body: object = None, method: str | None = None) -> Any:
        """The JSON response, or a list of events for a watch. A request with a body is a POST."""
        request = urllib.request.Request(f"https://127.0.0.1:{self.port}{path}", method=method)
        request.add_header("Authorization", "Bearer secret")
        request.add_header("Content-Type", "application/json")
        trust = ssl._create_unverified_context()
        request.data = json.dumps(body).encode() if body else None
        with urllib.request.urlopen(request, timeout=30, context=trust) as answer:
            values = [json.loads(line) for line in answer]
        return values if "watch=1" in path else values[0]

    def holder(self, lease: str) -> str | None:
        found: str | None = self.ask(f"{LEASES}/{lease}")["spec"].get("holderIdentity")
        return found

    def answers(self) -> bool:
        """Whether the apiserver responds and has created the controller-manager's default RBAC binding."""
        try:
            return bool(self.ask(f"/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/{USER}"))
        except OSError:
            return False


@pytest.fixture(scope="module")
def apiserver(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Apiserver]:
    with running_apiserver(tmp_path_factory.mktemp("apiserver"), {}) as one:
        yield one


@contextmanager
def running_apiserver(tmp_path: Path, extra_flags: Mapping[str, object]) -> Iterator[Apiserver]:
    pki = create_pki("demo", datetime.now(UTC), 10)
    (tmp_path / "private").write_bytes(pki.service_account.private)
    (tmp_path / "public").write_bytes(pki.service_account.public)
    (tmp_path / "tokens").write_text(f"secret,me,1,system:masters\nmanager,{USER},2\n")
    one = Apiserver(free_port())
    with running(tmp_path, 1) as etcd:
        flags = {
            "etcd-servers": ",".join(etcd.members),
            "cert-dir": tmp_path,
            "bind-address": "127.0.0.1",
            "secure-port": one.port,
            "authorization-mode": "RBAC",
            "service-cluster-ip-range": "127.0.1.0/24",
            "token-auth-file": tmp_path / "tokens",
            "service-account-issuer": "https://demo",
            "service-account-key-file": tmp_path / "public",
            "service-account-signing-key-file": tmp_path / "private",
            **extra_flags,
        }
        command = [program("kube-apiserver"), *(f"--{name}={value}" for name, value in flags.items())]
        with (tmp_path / "log").open("wb") as log, subprocess.Popen(command, stderr=log) as process:
            try:
                until(lambda: process.poll() is not None or one.answers(), 120)
                assert process.poll() is None, (tmp_path / "log").read_text()
                yield one
            finally:
                process.terminate()
