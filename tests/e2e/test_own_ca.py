"""A cluster whose three CAs are RSA intermediates of a company's root. The tests run in order."""

import base64
import http.client
import json
import ssl
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.support.company_pki import Company
from tests.support.e2e.certificates import API_PORT, _reader, certificates
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import Testbed

CAS = ("ca", "etcd_ca", "front_proxy_ca")


def issue(company: Company, name: str, days: int) -> None:
    """Issue an intermediate, and save it with its chain as Windows would."""
    company.issue(name, "issuing", days=days)
    chain = company.read("root.crt", f"{name}.crt", "issuing.crt")
    company.write(f"{name}.pem", b"\xef\xbb\xbf" + chain.replace(b"\n", b"\r\n"))


@pytest.fixture(scope="module")
def company(tmp_path_factory: pytest.TempPathFactory) -> Company:
    found = Company(tmp_path_factory.mktemp("company"), ("rsa:3072",))
    for name, issuer in (("root", None), ("issuing", "root"), ("sibling", "issuing")):
        found.issue(name, issuer, days=3000)
    for name in CAS:
        issue(found, name, 700)
    return found


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory, company: Company) -> Testbed:
    files = {name: company.directory / name for name in CAS}
    cas = {name: {"certificate": f"{file}.pem", "key": f"{file}.key"} for name, file in files.items()}
    spec = standard(name=f"{PREFIX}own-ca", subnet=IPv4Network("198.18.157.0/24"), workers=1)
    found = testbeds(spec, {"certificates": cas})
    found.run("up").expect()
    found.change({"certificates": {name: {"key": None} for name in CAS}})
    for file in files.values():
        file.with_suffix(".key").rename(file.with_suffix(".safe"))
    return found


def get(testbed: Testbed, path: str, trusted: str, client: str | None = None) -> int:
    """Request a path as a Python client does by default, which accepts no partial chain. Return the status."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(cadata=trusted)
    if client:
        tls.load_cert_chain(client)
    connection = http.client.HTTPSConnection(str(testbed.spec.vip), API_PORT, context=tls, timeout=10)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    finally:
        connection.close()


def test_the_cluster_needs_no_key_file(testbed: Testbed) -> None:
    assert {one["issuer"] for one in certificates(testbed)} == {f"CN={name},O=Example Corp,C=DE" for name in CAS}
    testbed.require_converged()
    testbed.run("status").expect()


def test_the_api_is_trusted_by_pods_and_by_clients_of_the_company(testbed: Testbed, company: Company) -> None:
    of_pods = json.loads(testbed.kubectl("get configmap kube-root-ca.crt --output=json"))["data"]["ca.crt"]
    assert get(testbed, "/readyz", of_pods) == 200
    assert get(testbed, "/readyz", company.read("root.crt", "issuing.crt").decode()) == 200
    assert testbed.kubectl("get --raw /api/v1/nodes/w1/proxy/healthz") == "ok"


def test_a_sibling_intermediate_gives_no_access(testbed: Testbed, company: Company) -> None:
    company.issue("admin", "sibling", "extendedKeyUsage=clientAuth", subject="/O=system:masters/CN=admin")
    company.write("admin.pem", company.read("admin.crt", "sibling.crt", "issuing.crt", "root.crt", "admin.key"))
    root, client = company.read("root.crt", "issuing.crt").decode(), str(company.directory / "admin.pem")
    assert get(testbed, "/api/v1/secrets", root, client) == 401
    script = f"""\
echo {base64.b64encode(company.read("admin.pem")).decode()} | base64 -d >/tmp/admin.pem
for url in 2379/version 10250/pods; do
  curl --silent --insecure --cert /tmp/admin.pem --output /dev/null --write-out '%{{http_code}} ' \
    https://{testbed.spec.hosts["cp1"].address}:$url
done"""
    assert testbed.ssh("cp1", "sh", stdin=script).split() == ["000", "401"]


def test_up_keeps_the_key_when_the_inventory_names_another(testbed: Testbed, company: Company) -> None:
    testbed.change({"certificates": {"etcd_ca": {"certificate": str(company.directory / "sibling.crt")}}})
    testbed.run("plan").expect(0, "`kbootstrap rotate etcd-ca` moves to it")
    testbed.change({"certificates": {"etcd_ca": {"certificate": str(company.directory / "etcd_ca.pem")}}})


def test_up_installs_renewed_certificates_without_a_failed_request(testbed: Testbed, company: Company) -> None:
    for name in CAS:
        company.write(f"{name}.key", company.read(f"{name}.safe"))
        issue(company, name, 1400)
    with probing(_reader(testbed)) as probe:
        testbed.run("up").expect()
    testbed.note(probe.summary(probe.requests[0].began))
    assert probe.failures() == []
    assert {one["days_left"] for one in certificates(testbed) if one["path"].endswith("ca.crt")} == {1399}
    assert get(testbed, "/readyz", company.read("root.crt", "issuing.crt").decode()) == 200
    testbed.require_converged()
