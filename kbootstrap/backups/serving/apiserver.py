"""Run a kube-apiserver on restored data and read the objects. It can reach nothing but its own etcd."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path, PurePosixPath

from kbootstrap.backups.archives.errors import Unproven
from kbootstrap.backups.serving.etcd import CERTIFICATE_DAYS, TemporaryMember
from kbootstrap.backups.serving.scratch import INCONCLUSIVE, LOOPBACK, ScratchEnvironment, wait_until_ready
from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.kube.client import ApiAccess, ApiError, Client
from kbootstrap.kube.tls import Credentials
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec

USER = CertificateSpec("kbootstrap-rehearsal", ("system:masters",), client=True)
READER = CertificateSpec("kbootstrap-reader", client=True)
"""A user who can read everything on a read-only API server, and change nothing."""

START_SECONDS = 240.0
"""An emulated host took 72 s."""
RESPONSE_SECONDS = 60.0

_UNREADABLE = "unable to transform key"
"""The API server's error for a value that no key in its EncryptionConfiguration decrypts (apiserver, etcd3/store)."""

COUNTED: Mapping[str, str] = {
    "namespaces": "/api/v1/namespaces",
    "nodes": "/api/v1/nodes",
    "pods": "/api/v1/pods",
    "services": "/api/v1/services",
    "configmaps": "/api/v1/configmaps",
    "secrets": "/api/v1/secrets",
    "persistentvolumes": "/api/v1/persistentvolumes",
    "deployments": "/apis/apps/v1/deployments",
    "statefulsets": "/apis/apps/v1/statefulsets",
    "customresourcedefinitions": "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
}

_BLOCK_EGRESS = """\
apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
  - name: cluster
    connection:
      proxyProtocol: HTTPConnect
      transport: {uds: {udsName: SOCKET}}
"""
"""The webhooks, aggregated APIs and kubelets in the restored data belong to the running cluster, so all traffic to them
is sent to a socket that does not exist."""

_READER_POLICY = {
    "apiVersion": "abac.authorization.kubernetes.io/v1beta1",
    "kind": "Policy",
    "spec": {
        "user": READER.common_name,
        "readonly": True,
        **dict.fromkeys(("apiGroup", "namespace", "resource", "nonResourcePath"), "*"),
    },
}
"""ABAC, unlike RBAC, adds no objects to the restored data, and no binding in that data can grant more."""


def is_ready(api: Client) -> bool:
    """Whether the API server is ready. Raises Unproven if it is stuck on Secrets that it cannot decrypt."""
    try:
        with suppress(ApiError):
            api.text("/readyz")
            return True
        _read_names(api, COUNTED["secrets"])  # a single unreadable one keeps it from becoming ready
    except Unproven as error:
        if _UNREADABLE in (error.output or ""):
            raise Unproven(
                "the apiserver started on the restored backup cannot read the Secrets with these keys:"
                " no key in the backup's EncryptionConfiguration decrypts them",
                output=error.output,
            ) from error
    except Unreachable, CommandFailed:
        pass  # it is still starting
    return False


def count_objects(api: Client, path: str) -> int:
    """Count the objects of a collection. Raises Unproven."""
    with _reading_backup():
        page = api.get(path, limit="1")
    return len(page["items"]) + int(page["metadata"].get("remainingItemCount", 0))


def _read_names(api: Client, path: str) -> list[str]:
    """Read every object of a collection in full, and return the names. Raises Unproven."""
    with _reading_backup():
        return [item["metadata"]["name"] for item in api.paginate(path)]


@contextmanager
def _reading_backup() -> Iterator[None]:
    """Convert an error response to Unproven, and no response to CommandFailed, which says nothing about the backup."""
    try:
        yield
    except (ApiError, Unreachable) as error:
        path = (error.command or "").removeprefix("GET ")
        if isinstance(error, ApiError):
            raise Unproven(f"the apiserver cannot read {path} from the restored backup", output=error.detail) from error
        raise CommandFailed(
            f"the rehearsal's apiserver does not respond to {path}: {error.__cause__}", hint=INCONCLUSIVE
        ) from error


def start_apiserver(
    scratch: ScratchEnvironment,
    binary: Path,
    keys: Mapping[PurePosixPath, bytes],
    pki: Pki,
    member: TemporaryMember,
    *,
    read_only: bool = False,
) -> Client:
    """Start an API server on the scratch etcd, with the backup's keys, and return a client for it. Raises Unproven.

    With `read_only`, it ignores the RBAC objects in the data and allows only READER to read, besides the admin.
    """
    (port,) = scratch.ports(1)
    serving = CertificateSpec("kube-apiserver", addresses=(IPv4Address(LOOPBACK),), server=True)
    certificate, key = issue_certificate(pki.kubernetes, serving, datetime.now(UTC), CERTIFICATE_DAYS)
    ca = scratch.write("ca.crt", pki.kubernetes.certificate)
    egress = _BLOCK_EGRESS.replace("SOCKET", str(scratch.path("nowhere.sock")))
    arguments = {
        "bind-address": LOOPBACK,
        "advertise-address": LOOPBACK,
        "secure-port": port,
        "etcd-servers": member.url,
        "etcd-cafile": member.ca,
        "etcd-certfile": member.certificate,
        "etcd-keyfile": member.key,
        "encryption-provider-config": scratch.write("encryption.yaml", keys[paths.ENCRYPTION_CONFIG]),
        "tls-cert-file": scratch.write("serving.crt", certificate),
        "tls-private-key-file": scratch.write("serving.key", key),
        "client-ca-file": ca,
        "anonymous-auth": "false",
        "authorization-mode": "RBAC",
        "service-account-issuer": "https://rehearsal.invalid",
        "service-account-key-file": scratch.write("sa.pub", pki.service_account.public),
        "service-account-signing-key-file": scratch.write("sa.key", pki.service_account.private),
        "endpoint-reconciler-type": "none",
        "egress-selector-config-file": scratch.write("egress.yaml", egress.encode()),
        "disable-admission-plugins": "MutatingAdmissionWebhook,ValidatingAdmissionWebhook",
        "watch-cache": "false",  # the cache would read everything before the server is ready
        "v": 1,
    }
    if read_only:
        policy = scratch.write("policy.jsonl", json.dumps(_READER_POLICY).encode())
        arguments |= {"authorization-mode": "ABAC", "authorization-policy-file": policy}
    scratch.start("kube-apiserver", (binary, *(f"--{name}={value}" for name, value in arguments.items())))
    certificate, key = issue_certificate(pki.kubernetes, USER, datetime.now(UTC), CERTIFICATE_DAYS)
    credentials = Credentials(LOOPBACK, pki.kubernetes.certificate.decode(), certificate.decode(), key.decode())
    api = Client(ApiAccess(scratch.forward(port), credentials), USER.common_name, RESPONSE_SECONDS)
    wait_until_ready(scratch, "kube-apiserver", lambda: is_ready(api), seconds=START_SECONDS)
    return api


def read_objects(api: Client) -> dict[str, int]:
    """Count the restored objects of each kind. Reads, and therefore decrypts, every Secret. Raises Unproven."""
    secrets = len(_read_names(api, COUNTED["secrets"]))
    namespaces = set(_read_names(api, COUNTED["namespaces"]))
    if "kube-system" not in namespaces:
        raise Unproven(f"the backup has no namespace kube-system, only {', '.join(sorted(namespaces)) or 'none'}")
    return {**{kind: count_objects(api, path) for kind, path in COUNTED.items()}, "secrets": secrets}
