"""The certificates of a lab cluster."""

import base64
import json
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import parse_certificate
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import parse_credentials
from tests.support.e2e.probe import Probe
from tests.support.e2e.testbed import Testbed

API_PORT = 6443
BROKEN = 7
"""The exit code of `certs check` when something needs attention."""
CAS = tuple(f"/etc/kubernetes/pki/{name}" for name in ("ca", "etcd/ca", "front-proxy-ca"))
LONG_AGO = datetime.now(UTC) - timedelta(days=400)
USERS = "etcd kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy flanneld"
"""The services that have a certificate, or a kubeconfig with one."""


def certificates(testbed: Testbed, code: int = 0) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(testbed.run("certs", "check", "--json").expect(code).out)["listed"]
    return found


def _reader(testbed: Testbed) -> Probe:
    """A probe that reads an object as an administrator. A stopping apiserver still serves that, but fails /readyz."""
    kubeconfig, credentials = (testbed.directory / name for name in ("reader.conf", "reader.pem"))
    testbed.run("kubeconfig", "--output", str(kubeconfig)).expect()
    has = parse_credentials(kubeconfig.read_bytes())
    credentials.write_bytes(has.certificate + has.key)
    path = "/api/v1/namespaces/kube-system"
    return Probe(str(testbed.spec.vip), API_PORT, has.ca.decode(), path=path, credentials=credentials)


def _expiring(testbed: Testbed) -> dict[str, str]:
    """By host: a shell script that replaces each CA-issued certificate with an expired one."""
    pairs = [[testbed.ssh("cp1", f"cat {path}.{kind}").encode() for kind in ("crt", "key")] for path in CAS]
    signers = {parse_certificate(certificate).subject: CA(certificate, key) for certificate, key in pairs}
    scripts = dict.fromkeys(testbed.spec.hosts, "")
    for one in certificates(testbed):
        host, path = one["host"], one["path"]
        if path.removesuffix(".crt") not in CAS:
            for file, content in _expired(signers, path, testbed.ssh(host, f"cat {path}").encode()):
                scripts[host] += f"echo {base64.b64encode(content).decode()} | base64 -d >{file}\n"
    return scripts


def _expired(signers: Mapping[str, CA], path: str, content: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the files of an equivalent but expired certificate or kubeconfig."""
    has = parse_credentials(content)
    parsed = parse_certificate(has.certificate or content)
    certificate, key = issue_certificate(signers[parsed.issuer], parsed.spec, LONG_AGO, 365)
    if has.certificate:
        for old, new in ((has.certificate, certificate), (has.key, key)):
            content = content.replace(base64.b64encode(old), base64.b64encode(new))
        yield path, content
    else:
        yield path, certificate
        yield path.replace(".crt", ".key"), key
