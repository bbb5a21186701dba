"""Issued kubeconfigs against a real apiserver and Nginx, with the authorization files that `up` writes.

The client uses only the certificate and the key, like the official Python and JavaScript clients.
"""

import http.client
import json
import os
import pwd
import shutil
import ssl
import subprocess
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlencode

import pytest

from kbootstrap.components.control_plane import authorization, kube_apiserver
from kbootstrap.components.control_plane.apiserver_config import KUBELET_CLIENT_USER
from kbootstrap.model.cluster import Cluster, Host, Role
from kbootstrap.model.reference.ports import KUBECONFIG_WEBHOOK
from kbootstrap.operations.certificates.kubeconfig import KubeconfigOptions, make_kubeconfig
from kbootstrap.pki import paths
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import parse_credentials
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.records.access.issued import RBAC, IssuedKubeconfig, rbac_objects
from kbootstrap.steps.file import File
from tests.support.contracts.cached import program
from tests.support.contracts.etcd import running
from tests.support.golden.contexts import cluster, ctx, pki
from tests.support.ssh.server import free_port
from tests.support.waiting import until

NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
pytestmark = pytest.mark.skipif(NGINX is None, reason="nginx is not installed")

SECRETS = "/api/v1/namespaces/default/secrets"
BINDINGS = f"/apis/{RBAC}/v1/clusterrolebindings"


@dataclass
class ControlPlane:
    """An apiserver and its webhook, with their files in `directory`."""

    cluster: Cluster
    directory: Path
    places: Mapping[str, str]
    nginx: subprocess.Popen[bytes] | None = None

    def localize(self, text: str) -> str:
        for theirs, ours in self.places.items():
            text = text.replace(theirs, ours)
        return text

    def start_nginx(self) -> None:
        self.nginx = subprocess.Popen([str(NGINX), "-c", self.directory / "nginx.conf", "-g", "daemon off;"])
        until((self.directory / "nginx.pid").exists)

    def stop_nginx(self) -> None:
        assert self.nginx is not None
        self.nginx.terminate()
        self.nginx.wait(20)

    def request(
        self, user: str, path: str, method: str = "GET", body: object = None, **headers: str
    ) -> tuple[int, Any]:
        """The status and body of the response to the holder of the certificate `user`.pem."""
        tls = ssl.create_default_context(cafile=self.directory / "ca.crt")
        tls.load_cert_chain(self.directory / f"{user}.pem")
        connection = http.client.HTTPSConnection("127.0.0.1", self.cluster.apiserver_port, timeout=60, context=tls)
        headers["Content-Type"] = "application/apply-patch+yaml" if method == "PATCH" else "application/json"
        try:
            connection.request(method, path, body and json.dumps(body), headers)  # type: ignore[arg-type]
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def status(self, record: IssuedKubeconfig, path: str = SECRETS) -> int:
        return self.request(record.id, path)[0]

    def apply(self, *objects: Mapping[str, Any]) -> None:
        for one in objects:
            path = f"/apis/{RBAC}/v1/{one['kind'].lower()}s/{one['metadata']['name']}?fieldManager=test"
            status, text = self.request("root", path, "PATCH", one)
            assert status in (200, 201), text

    def bind(self, name: str, role: str, kind: str, *subjects: str) -> None:
        self.apply(
            {
                "apiVersion": f"{RBAC}/v1",
                "kind": "ClusterRoleBinding",
                "metadata": {"name": name},
                "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role},
                "subjects": [{"apiGroup": RBAC, "kind": kind, "name": subject} for subject in subjects],
            }
        )

    def issue(self, user: str, *groups: str, direct: bool = True) -> IssuedKubeconfig:
        options = KubeconfigOptions(user, groups, timedelta(hours=1))
        text, record = make_kubeconfig(self.cluster, pki().kubernetes, options, direct=direct)
        found = parse_credentials(text.encode())
        (self.directory / f"{record.id}.kubeconfig").write_text(text)
        (self.directory / f"{record.id}.pem").write_bytes(found.certificate + found.key)
        self.apply(*rbac_objects(record))
        until(lambda: self.status(record, "/version") == 200)
        return record

    def revoke(self, record: IssuedKubeconfig) -> None:
        self.apply(*rbac_objects(replace(record, revoked=record.issued)))


@contextmanager
def control_plane(extra_args: Mapping[str, str]) -> Iterator[ControlPlane]:
    """Run etcd, an apiserver that admits few requests at a time, and the webhook. The group `team` can do anything."""
    binary, port = program("kube-apiserver"), free_port()
    host = Host("cp1", IPv4Address("127.0.0.1"), frozenset({Role.CONTROL_PLANE, Role.ETCD}))
    of = cluster((host,), {"endpoint": {"port": port}, "kube_apiserver": {"extra_args": extra_args}})
    here = ctx(of, host.name)
    with ExitStack() as stack:
        at = Path(stack.enter_context(TemporaryDirectory()))
        places = {
            **{str(directory): str(at) for directory in (paths.PKI, authorization.DIRECTORY, authorization.RUNTIME)},
            f":{KUBECONFIG_WEBHOOK}": f":{free_port()}",
            f"user {authorization.USER};": f"user {pwd.getpwuid(os.getuid()).pw_name};",
        }
        plane = ControlPlane(of, at, places)
        for step in authorization.authorization(here, kube_apiserver.SERVING, kube_apiserver.KUBELET_CLIENT):
            if isinstance(step, File):
                (at / step.path.name).write_text(plane.localize(step.content.decode()))
        for name, spec in {
            kube_apiserver.SERVING.name: kube_apiserver.serving_spec(here),
            kube_apiserver.KUBELET_CLIENT.name: CertificateSpec(KUBELET_CLIENT_USER, client=True),
            "root": CertificateSpec("root", ("system:masters",), client=True),
        }.items():
            certificate, key = issue_certificate(pki().kubernetes, spec, datetime.now(UTC), 1)
            for suffix, content in {"crt": certificate, "key": key, "pem": certificate + key}.items():
                (at / f"{name}.{suffix}").write_bytes(content)
        (at / "ca.crt").write_bytes(pki().kubernetes.certificate)
        flags = {
            "etcd-servers": ",".join(stack.enter_context(running(at, 1)).members),
            "bind-address": host.address,
            "secure-port": port,
            "tls-cert-file": at / "apiserver.crt",
            "tls-private-key-file": at / "apiserver.key",
            "client-ca-file": at / "ca.crt",
            "service-cluster-ip-range": "127.0.1.0/24",
            "service-account-issuer": "https://demo",
            "service-account-key-file": at / "root.crt",
            "service-account-signing-key-file": at / "root.key",
            # Two seats for `global-default`. With one, it lends that to other levels, and its requests time out.
            "max-requests-inflight": 10,
            "max-mutating-requests-inflight": 10,
            authorization.FLAG: at / authorization.CONFIG.name,
            **authorization.other_flags(extra_args),
        }
        log = stack.enter_context((at / "log").open("wb"))
        command = [binary, *(f"--{name}={value}" for name, value in flags.items())]
        process = stack.enter_context(subprocess.Popen(command, stderr=log))
        stack.callback(process.kill)
        plane.start_nginx()
        stack.callback(plane.stop_nginx)

        def is_ready() -> bool:
            assert process.poll() is None, (at / "log").read_text()
            with suppress(OSError):
                return plane.request("root", "/readyz")[0] == 200
            return False

        until(is_ready, 180)
        plane.bind("team", "cluster-admin", "Group", "team")
        yield plane


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    with control_plane({}) as found:
        yield found


def test_a_kubeconfig_works_without_impersonation_until_it_is_revoked(plane: ControlPlane) -> None:
    ada, again = (plane.issue('Zoë "Z" O\\Neil', 'a",\\', "team") for _ in range(2))
    assert plane.status(ada) == 200
    plane.revoke(ada)
    until(lambda: plane.status(ada) == 403, 2)
    assert "this kubeconfig is revoked" in plane.request(ada.id, SECRETS)[1]
    assert plane.request(ada.id, SECRETS, **{"Impersonate-User": "x", "Impersonate-Group": "team"})[0] == 403
    assert plane.status(again) == 200


def test_later_changes_of_a_binding_apply_at_once(plane: ControlPlane) -> None:
    bob = plane.issue("bob")
    assert plane.status(bob) == 403
    plane.bind("later", "cluster-admin", "User", "bob", "eve")
    until(lambda: plane.status(bob) == 200, 2)
    plane.bind("later", "cluster-admin", "User", "eve")
    until(lambda: plane.status(bob) == 403, 2)


def test_a_kubeconfig_that_etcd_does_not_know_is_denied(plane: ControlPlane) -> None:
    """As after the restore of an older backup."""
    ada = plane.issue("ada", "team")
    plane.request("root", f"{BINDINGS}/{ada.object_name}", "DELETE")
    until(lambda: plane.status(ada) == 403, 2)


def test_only_the_certificate_tells_which_kubeconfig_it_is(plane: ControlPlane) -> None:
    valid, revoked = plane.issue("ada", "team"), plane.issue("ada", "team")
    plane.revoke(revoked)
    until(lambda: plane.status(revoked) == 403, 2)
    for name in (valid.object_name, f'"groups":["{valid.object_name}"]', "x" * 200_000):
        path = f"{SECRETS}?{urlencode({'fieldSelector': f'metadata.name={name}'})}"
        assert (plane.status(valid, path), plane.status(revoked, path)) == (200, 403)


def test_other_servers_that_delegate_authorization_get_the_same_decision(plane: ControlPlane) -> None:
    """The kubelet, the controller-manager and the scheduler trust the same CA."""
    ada = plane.issue("ada", "team")
    attributes = {"verb": "get", "resource": "nodes", "subresource": "proxy"}
    review = {"spec": {"user": ada.identity, "groups": ada.certificate_groups, "resourceAttributes": attributes}}

    def is_allowed() -> bool:
        text = plane.request("root", "/apis/authorization.k8s.io/v1/subjectaccessreviews", "POST", review)[1]
        return bool(json.loads(text)["status"]["allowed"])

    assert is_allowed()
    plane.revoke(ada)
    until(lambda: not is_allowed(), 2)


def test_requests_that_fill_their_priority_level_do_not_block_the_webhook(plane: ControlPlane) -> None:
    ada = plane.issue("ada", "team")
    with ThreadPoolExecutor(30) as pool:
        assert set(pool.map(lambda _: plane.status(ada), range(90), timeout=20)) == {200}


def test_a_stopped_webhook_refuses_only_the_kubeconfigs_that_need_it(plane: ControlPlane) -> None:
    new, old = plane.issue("ada", "team"), plane.issue("ada", "team", direct=False)
    impersonation = {"Impersonate-User": "ada", "Impersonate-Group": "team"}
    plane.stop_nginx()
    try:
        assert plane.status(new) == 500
        until(lambda: plane.request(old.id, SECRETS, **impersonation)[0] == 200, 2)
        plane.revoke(old)
        until(lambda: plane.request(old.id, SECRETS, **impersonation)[0] == 403, 2)
    finally:
        plane.start_nginx()
    assert plane.status(new) == 200


def test_an_apiserver_that_would_accept_revoked_kubeconfigs_is_recognized(plane: ControlPlane) -> None:
    def ignores(command: str, pid: int = 0) -> bool:
        systemctl = f"systemctl() {{ case $* in *MainPID) echo {pid} ;; *) {command} ;; esac; }}\n"
        script = plane.localize(systemctl + authorization.ignores_revocations(kube_apiserver.UNIT).command)
        return subprocess.run(["sh", "-c", script], check=False).returncode == 0

    current = f"echo --{authorization.FLAG}={authorization.CONFIG}"
    assert not ignores(current)
    assert not ignores("echo"), "the host has no apiserver yet"
    assert ignores("false"), "unknown"
    assert ignores("echo --authorization-mode=Node,RBAC")
    assert ignores(current, os.getpid()), "it was not restarted"
    plane.bind("too-much", "cluster-admin", "User", KUBELET_CLIENT_USER)
    try:
        until(lambda: ignores(current), 5)
    finally:
        plane.bind("too-much", "cluster-admin", "User")
        until(lambda: not ignores(current), 5)


def test_the_inventorys_own_webhook_comes_after_the_check(tmp_path: Path) -> None:
    """Its server is down, which is "no opinion", as with the flags."""
    own = tmp_path / "own.conf"
    own.write_text(
        f"clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:{free_port()}'}}}}]\n"
        "contexts: [{name: a, context: {cluster: a}}]\ncurrent-context: a\n"
    )
    extra_args = {
        "authorization-mode": "Node,Webhook,RBAC",
        "authorization-webhook-config-file": str(own),
        "authorization_webhook_cache_authorized_ttl": "0",
        "authorization-webhook-cache-unauthorized-ttl": "1m",
    }
    with control_plane(extra_args) as plane:
        ada = plane.issue("ada", "team")
        assert plane.status(ada) == 200
        plane.revoke(ada)
        until(lambda: plane.status(ada) == 403, 2)
        assert "Failed to make webhook authorizer request" in (plane.directory / "log").read_text()
        config = (plane.directory / authorization.CONFIG.name).read_text()
        assert all(line in config for line in ("cacheAuthorizedRequests: false", "unauthorizedTTL: 1m"))
