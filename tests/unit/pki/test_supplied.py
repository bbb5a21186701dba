"""CAs from a company's PKI: their files, their validation, who trusts what, and their renewal."""

import base64
import ssl
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.validation.ca_checks import check_cas
from kbootstrap.model.values.ca_files import parse_chain
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA, Pki
from kbootstrap.pki.certificate import issued_by, reissue_reasons, served_chain
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.recover import PKI_PATHS, PkiScan, recover_pki
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.pki.supplied import supplied_ca, unused_cas, with_supplied_cas
from tests.support.company_pki import CA_EXTENSIONS, Company
from tests.support.inventories import BASE, InventoryLoader

SERVER = CertificateSpec("kube-apiserver", names=("kubernetes",), server=True)
OWN = "ca: {certificate: k8s.crt, key: k8s.key}"


def now() -> datetime:
    return datetime.now(UTC)


def inventory(*cas: str) -> str:
    return f"{BASE}certificates: {{{', '.join(cas or [OWN])}}}\n"


def load(company: Company, *cas: str) -> Cluster:
    return InventoryLoader(company.directory).load(inventory(*cas))


def problems(company: Company, *cas: str) -> str:
    return "\n".join(problem.message for problem in InventoryLoader(company.directory).problems(inventory(*cas)))


def new_pki(company: Company) -> Pki:
    return with_supplied_cas(create_pki("demo", now(), 3650), load(company), new=PKI_PATHS)


@pytest.fixture
def company(tmp_path: Path) -> Company:
    found = Company(tmp_path)
    for name, issuer in (("root", None), ("issuing", "root"), ("k8s", "issuing")):
        found.issue(name, issuer)
    return found


def handshake(company: Company, ca: CA, *, server_ca: bytes, client: bytes = b"") -> None:
    """Connect to a server of `ca` in memory, with OpenSSL's strictest checks and no partial chains."""
    certificate, key = issue_certificate(ca, SERVER, now(), 1)
    company.write("server.pem", certificate + served_chain(ca, b"") + key)
    serving, connecting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    serving.load_cert_chain(company.directory / "server.pem")
    connecting.load_verify_locations(cadata=server_ca.decode())
    connecting.verify_flags |= ssl.VERIFY_X509_STRICT
    if client:
        company.write("client.pem", client)
        connecting.load_cert_chain(company.directory / "client.pem")
        serving.verify_mode = ssl.CERT_REQUIRED
        serving.load_verify_locations(cadata=ca.certificate.decode())
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = connecting.wrap_bio(back, there, server_hostname="kubernetes"), serving.wrap_bio(there, back, True)
    for end in ends:
        with pytest.raises(ssl.SSLWantReadError):
            end.do_handshake()
    for end in ends:
        end.do_handshake()


def test_servers_are_trusted_through_the_cluster_ca_and_through_the_root(company: Company) -> None:
    company.write("k8s.crt", company.read("root.crt", "k8s.crt", "issuing.crt"))
    ca = new_pki(company).kubernetes
    assert ca.chain.count(b"BEGIN") == 1
    handshake(company, ca, server_ca=ca.certificate)
    handshake(company, ca, server_ca=company.read("root.crt", "issuing.crt"))


def test_the_clients_of_a_sibling_intermediate_are_refused(company: Company) -> None:
    company.issue("sibling", "issuing")
    company.issue("intruder", "sibling", "extendedKeyUsage=clientAuth", subject="/O=system:masters/CN=intruder")
    company.write("k8s.crt", company.read("k8s.crt", "issuing.crt", "root.crt"))
    ca = new_pki(company).kubernetes
    own = issue_certificate(ca, CertificateSpec("admin", client=True), now(), 1)
    handshake(company, ca, server_ca=ca.certificate, client=b"".join(own))
    intruder = company.read("intruder.crt", "sibling.crt", "issuing.crt", "root.crt", "intruder.key")
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(company, ca, server_ca=ca.certificate, client=intruder)


def _with_bag_attributes(company: Company) -> bytes:
    company.openssl("pkcs12", "-export", "-in", "k8s.crt", "-inkey", "k8s.key", "-passout", "pass:", "-out", "p12")
    return company.openssl("pkcs12", "-in", "p12", "-passin", "pass:", "-noenc")


FORMS: dict[str, Callable[[Company, str], bytes]] = {
    "CRLF and BOM": lambda company, file: b"\xef\xbb\xbf" + company.read(file).replace(b"\n", b"\r\n"),
    "UTF-16": lambda company, file: company.read(file).decode().encode("utf-16"),
    "indented": lambda company, file: company.read(file).replace(b"\n", b" \n    "),
    "DER": lambda company, file: base64.b64decode(company.read(file).split(b"-----")[2]),
    "bare base64": lambda company, file: company.read(file).split(b"-----")[2],
    "one file with bag attributes": lambda company, _: _with_bag_attributes(company),
    "PKCS #7 and a traditional key": lambda company, file: (
        company.openssl("crl2pkcs7", "-nocrl", "-certfile", "root.crt", "-certfile", "issuing.crt", "-certfile", file)
        if file.endswith(".crt")
        else company.openssl("pkey", "-in", file, "-traditional")
    ),
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_of_the_files_gives_the_same_ca(company: Company, form: str) -> None:
    expected = supplied_ca(load(company), "ca")
    for file, content in {file: FORMS[form](company, file) for file in ("k8s.crt", "k8s.key")}.items():
        company.write(file, content)
    assert expected is not None
    assert supplied_ca(load(company), "ca") == expected
    assert supplied_ca(load(company), "etcd-ca") is None


def test_an_rsa_key_in_pkcs1_signs(company: Company) -> None:
    replace(company, algorithm=("rsa:2048",)).issue("rsa", "root")
    company.write("k8s.crt", company.read("rsa.crt"))
    company.write("k8s.key", company.openssl("pkey", "-in", "rsa.key", "-traditional"))
    ca = new_pki(company).kubernetes
    handshake(company, ca, server_ca=ca.certificate)


@pytest.mark.parametrize(
    ("extensions", "expected"),
    [
        (["basicConstraints=CA:FALSE"], "is not a CA"),
        ([CA_EXTENSIONS[0], "keyUsage=digitalSignature"], "may not sign certificates"),
        ([*CA_EXTENSIONS, "extendedKeyUsage=serverAuth"], "lacks the extended key usage clientAuth"),
        ([*CA_EXTENSIONS, "nameConstraints=permitted;DNS:.cluster.local"], "exclude localhost, cp1, cp2, cp3, w1, w2"),
        ([*CA_EXTENSIONS, "nameConstraints=excluded;IP:198.18.0.100/255.255.255.255"], "exclude 198.18.0.100"),
    ],
)
def test_a_certificate_that_cannot_serve_the_cluster(company: Company, extensions: list[str], expected: str) -> None:
    company.issue("k8s", "issuing", *extensions)
    assert expected in problems(company)


def test_constraints_that_permit_the_cluster_are_kept(company: Company) -> None:
    company.issue("k8s", "issuing", *CA_EXTENSIONS, "nameConstraints=critical,excluded;DNS:kubernetes.example")
    ca = new_pki(company).kubernetes
    handshake(company, ca, server_ca=ca.certificate)
    company.write("anchor.crt", ca.certificate)
    assert b"DNS:kubernetes.example" in company.openssl("x509", "-in", "anchor.crt", "-text")


def test_all_problems_are_reported_at_once(company: Company) -> None:
    company.issue("below", "k8s")
    company.write("locked.key", company.openssl("pkey", "-in", "below.key", "-aes256", "-passout", "pass:secret"))
    etcd = "etcd_ca: {certificate: k8s.crt, key: root.key}"
    found = problems(company, OWN, etcd, "front_proxy_ca: {certificate: below.crt, key: locked.key}")
    for text in ("same key as certificates.ca", "is not the key of CN=k8s", "issued by certificates.ca", "passphrase"):
        assert text in found


def test_files_that_are_not_one_whole_chain(company: Company) -> None:
    for content, expected in (
        (b"", "no readable certificate"),
        (company.read("k8s.key"), "no readable certificate"),
        (company.read("issuing.crt", "k8s.crt")[:-100], "no readable certificate"),
        (company.read("root.crt", "k8s.crt"), "not one chain"),
    ):
        company.write("other.crt", content)
        assert expected in problems(company, "ca: {certificate: other.crt}")


def test_an_expired_certificate(company: Company) -> None:
    (issue,) = check_cas(load(company), {"ca": parse_chain(company.read("k8s.crt"))}, now() + timedelta(days=1001))
    assert "CN=k8s,O=Example Corp,C=DE expired on" in issue.message


def test_only_a_cluster_without_the_ca_needs_the_key(company: Company) -> None:
    pki = new_pki(company)
    (company.directory / "k8s.key").unlink()
    assert "remove `key`" in InventoryLoader(company.directory).warning(inventory())
    cluster = load(company, "ca: {certificate: k8s.crt}")
    assert with_supplied_cas(pki, cluster) == pki
    assert not list(unused_cas(pki, cluster))
    with pytest.raises(InvalidInput, match="its private key is missing"):
        with_supplied_cas(pki, cluster, new=[paths.CA_CERTIFICATE])


def test_a_running_cluster_keeps_its_key(company: Company) -> None:
    pki = create_pki("demo", now(), 3650)
    assert with_supplied_cas(pki, load(company)) == pki
    (message,) = unused_cas(pki, load(company))
    assert "`kbootstrap rotate ca`" in message


def test_a_renewed_certificate_is_installed_even_after_an_interruption(company: Company) -> None:
    old = new_pki(company)
    leaf, key = issue_certificate(old.kubernetes, SERVER, now(), 365)
    company.issue("k8s", "issuing", days=2000)
    new = with_supplied_cas(old, load(company))
    assert new.kubernetes.signer.not_valid_after_utc > now() + timedelta(days=1999)
    assert issued_by(leaf, new.kubernetes)
    served = leaf + old.kubernetes.chain
    assert reissue_reasons(SERVER, served, key, old.kubernetes, now(), timedelta()) == ()
    assert reissue_reasons(SERVER, served, key, new.kubernetes, now(), timedelta()) == ("its chain has changed",)
    hosts = {"cp1": old, "cp2": new, "cp3": old}
    scan = PkiScan({host: {file.path: file.content for file in pki_files(pki)} for host, pki in hosts.items()})
    assert recover_pki(scan, "demo", now(), 1) == new


def test_a_certificate_with_another_subject_is_not_a_renewal(company: Company) -> None:
    pki = new_pki(company)
    company.issue("k8s", "issuing", subject="/CN=renamed")
    assert with_supplied_cas(pki, load(company)) == pki
    (message,) = unused_cas(pki, load(company))
    assert "request one with the subject CN=k8s,O=Example Corp,C=DE" in message


def test_a_server_keeps_its_chain_while_the_ca_is_the_same(company: Company) -> None:
    ca = new_pki(company).kubernetes
    former = issue_certificate(ca, SERVER, now(), 1)[0] + ca.chain
    assert served_chain(replace(ca, chain=b""), former) == ca.chain
    assert served_chain(create_pki("demo", now(), 365).kubernetes, former) == b""
