"""Rotations that meet obstacles, on a cluster with dedicated etcd, a registry and an aggregated API. In order."""

import json
from datetime import UTC, datetime
from ipaddress import IPv4Network

import pytest

from kbootstrap.kube.requests import ApiRequest, setup
from kbootstrap.lab.spec import standard
from kbootstrap.pki.certificate import parse_certificate
from kbootstrap.pki.issue import create_ca
from tests.support.company_pki import Company
from tests.support.e2e.certificates import LONG_AGO, USERS, _expiring
from tests.support.e2e.journey import KEY
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.registry import PASSWORD, pull, push, registry, wait_until_replicated
from tests.support.e2e.rotating import PKI, SECONDS
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.waiting import wait_until

INVALID, STOPPED = 3, 7
MANY = 10_000
CREATE_SECRETS = (
    f"curl --no-progress-meter --parallel --parallel-max 4 --cacert {PKI}/ca.crt --cert $api/api_admin"
    """ --json '{"metadata": {"generateName": "many-"}}'"""
    f' "$api_admin/api/v1/namespaces/default/secrets?number=[1-{MANY}]" >/dev/null'
)
COUNT_SECRETS = "kubectl get secrets --no-headers | wc -l"
KEEP_CHANGING = "while sleep 1; do date | xargs -I{} kubectl annotate --overwrite secret busy at={}; done"
FROZEN = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingAdmissionPolicy",
    "metadata": {"name": "frozen"},
    "spec": {
        "matchConstraints": {
            "resourceRules": [
                {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["secrets"]}
            ]
        },
        "validations": [{"expression": "object.metadata.name != 'frozen'"}],
    },
}
BINDING = {
    **FROZEN,
    "kind": "ValidatingAdmissionPolicyBinding",
    "spec": {"policyName": "frozen", "validationActions": ["Deny"]},
}


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    testbed = testbeds(
        standard(name=f"{PREFIX}rotate", subnet=IPv4Network("198.18.161.0/24"), workers=1, etcd=1, control_planes=2)
    )
    for name, text in {"ci": PASSWORD, "key.txt": KEY}.items():
        (testbed.directory / name).write_text(f"{text}\n")
        (testbed.directory / name).chmod(0o600)
    settings = {
        "registry": {"users": {"ci": {"file": "./ci"}}},
        "addons": {"metrics-server": {}},
        "backup": {"recipients": [str(KEY.to_public())], "continuous": True},
        "kube_apiserver": {"shutdown_delay_seconds": 1},
    }
    testbed.change(settings)
    testbed.run("up").expect()
    return testbed


def rotate(testbed: Testbed, *arguments: str):
    return testbed.run("rotate", *arguments, "--yes", timeout=SECONDS)


def require_serving(testbed: Testbed, image: str) -> None:
    """Fail unless the registry replicates and serves a new image, and metrics-server has fresh metrics."""
    push(testbed, f"{image}:1")
    wait_until_replicated(testbed, image, seconds=90)
    pull(testbed, f"{registry(testbed)}/{image}:1")
    began = f"{datetime.now(UTC):%FT%TZ}"
    times = "kubectl get nodes.metrics.k8s.io w1 --output=jsonpath={.timestamp}"
    wait_until(lambda: testbed.ssh("cp1", times, check=False) > began, seconds=120, what="metrics are collected")


def test_a_secret_that_cannot_be_rewritten_keeps_the_old_key(testbed: Testbed) -> None:
    testbed.kubectl("create secret generic frozen --from-literal=value=ice")
    testbed.ssh("cp1", "kubectl create -f -", stdin=json.dumps(FROZEN) + json.dumps(BINDING))
    script = "\n".join((*setup([ApiRequest("")]), CREATE_SECRETS))
    testbed.ssh("cp1", "sh", stdin=script, timeout=600, check=False)  # curl does not retry
    testbed.kubectl("create secret generic busy")
    secrets = testbed.ssh("cp1", COUNT_SECRETS, timeout=120)
    assert int(secrets) > MANY * 0.9
    testbed.ssh("cp1", f"systemd-run --unit=busy sh -c '{KEEP_CHANGING}'")
    stopped = rotate(testbed, "all").expect(
        STOPPED, "old encryption key is kept, because 1 of", "secrets/default/frozen"
    )
    testbed.ssh("cp1", "systemctl stop busy")
    testbed.kubectl("delete validatingadmissionpolicy frozen")
    rotate(testbed, "all").expect(0, "Resumes", "export-keys")
    assert testbed.ssh("cp1", COUNT_SECRETS, timeout=120) == secrets
    require_serving(testbed, "first")
    testbed.require_converged()

    before = stopped.text.partition("before the rotation is in backup ")[2].split()[0]
    identity = ("--identity", str(testbed.directory / "key.txt"))
    testbed.run("backup", "export-keys", "--output", str(testbed.directory / "keys"), *identity).expect()
    (export,) = (testbed.directory / "keys").glob("*.age")
    testbed.run("backup", "rehearse", before, "--keys", str(export), *identity).expect()
    testbed.run("restore", before, *identity, "--yes", timeout=SECONDS).expect(0, "comes back")
    assert testbed.kubectl("get secret frozen --output=jsonpath={.data.value}") == "aWNl"
    testbed.kubectl("delete validatingadmissionpolicy frozen")


def test_the_move_to_a_company_ca_waits_for_pods(testbed: Testbed, tmp_path) -> None:
    company = Company(tmp_path, ("rsa:2048",))
    company.issue("root", None)
    company.issue("cluster", "root")
    testbed.change(
        {"certificates": {"ca": {"certificate": f"{tmp_path}/cluster.crt", "key": f"{tmp_path}/cluster.key"}}}
    )
    testbed.run("rotate", "ca", "--dry-run").expect(CHANGES, "until these pods have restarted", "kube-system/coredns")
    hint = rotate(testbed, "ca").expect(STOPPED, "kube-system/coredns").text.partition("restart them (`")[2]
    testbed.ssh("cp1", hint.partition("`")[0])
    replaced = lambda: "until these pods" not in testbed.run("rotate", "ca", "--dry-run").text  # noqa: E731
    wait_until(replaced, seconds=180, what="the pods are replaced")
    rotate(testbed, "ca").expect()
    assert parse_certificate(testbed.ssh("cp1", f"cat {PKI}/apiserver.crt").encode()).issuer.startswith("CN=cluster,")
    (testbed.directory / "ca.crt").write_bytes(company.read("root.crt"))
    require_serving(testbed, "second")
    rotate(testbed, "all").expect(INVALID, "certificates.ca is the CA that the cluster already uses")
    testbed.change({"certificates": {"ca": None}})


def test_expired_cas_are_replaced(testbed: Testbed) -> None:
    scripts = _expiring(testbed)
    for stem in ("etcd/ca", "front-proxy-ca"):
        certificate, key = (testbed.ssh("cp1", f"cat {PKI}/{stem}.{kind}").encode() for kind in ("crt", "key"))
        name = parse_certificate(certificate).spec.common_name
        expired = create_ca(name, testbed.spec.name, LONG_AGO, 365, key).certificate.decode()
        for host in scripts:
            scripts[host] += f"[ ! -e {PKI}/{stem}.crt ] || printf %s '{expired}' >{PKI}/{stem}.crt\n"
    for host, script in scripts.items():
        testbed.ssh(host, "sh -eu", stdin=script)
    testbed.on_all(f"systemctl --no-block restart {USERS} 2>/dev/null || true")
    testbed.run("up").expect(5, "`kbootstrap rotate all --no-backup`")
    rotate(testbed, "all", "--no-backup", "--ignore-dependents").expect()
    testbed.run("certs", "check").expect()
    testbed.require_converged()
