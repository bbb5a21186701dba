"""kube-apiserver on its own etcd: what clients receive that have seen a later revision than the current one."""

import json
import os
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.components.control_plane.kube_controller_manager import RELEASE_SCRIPT, USER
from kbootstrap.components.shell.scripts import install_script
from kbootstrap.pki.create import create_pki
from tests.local_host import standalone
from tests.unit.contracts.cached import program
from tests.unit.contracts.test_etcd import running
from tests.unit.transport.conftest import free_port
from tests.waiting import until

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


def test_a_watch_from_a_future_revision_receives_no_events(apiserver: Apiserver) -> None:
    """This is why `restore --undo` lists what to restart."""
    now = int(apiserver.ask("/api/v1/namespaces")["metadata"]["resourceVersion"])
    watch = "/api/v1/namespaces?watch=1&timeoutSeconds=3&resourceVersion"
    with ThreadPoolExecutor() as pool:
        heard = [pool.submit(apiserver.ask, f"{watch}={since}") for since in (now, now + 10**9)]
        time.sleep(1)
        apiserver.ask("/api/v1/namespaces", {"metadata": {"name": "new"}})
        assert [[event["object"]["metadata"]["name"] for event in one.result()] for one in heard] == [["new"], []]


def test_a_stopped_controller_manager_releases_only_its_own_lease(apiserver: Apiserver, tmp_path: Path) -> None:
    """The controller-manager has only its default RBAC permissions."""
    config, script = tmp_path / "config", tmp_path / "release"
    config.write_text(KUBECONFIG.replace("PORT", str(apiserver.port)))
    script.write_text(standalone(install_script(RELEASE_SCRIPT, kubectl=program("kubectl"), kubeconfig=config)))
    lease = {"metadata": {"name": "kube-controller-manager"}, "spec": {"leaseDurationSeconds": 12}}
    for holder, left in ((f"{os.uname().nodename}_1a2b", None), ("another_1a2b", "another_1a2b")):
        apiserver.ask(LEASES, {**lease, "spec": {**lease["spec"], "holderIdentity": holder}})
        done = subprocess.run(["sh", script], check=False, capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (0, "")
        assert apiserver.holder("kube-controller-manager") == left
        apiserver.ask(f"{LEASES}/kube-controller-manager", method="DELETE")
