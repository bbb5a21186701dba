"""The applications suite: its shell commands really run, with a fake curl on each host."""

import base64
import hashlib
import os
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.applications import Application
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.verify.catalogue import cluster_suites
from kbootstrap.verify.reports.report import CLUSTER, CaseOutcome
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.local_host import LocalConnection
from tests.support.verify.world import failed_tests, outcomes_of

SUITE = "cluster/test_applications.py"
CURL = """\
#!/bin/sh
for word; do url=$word; done
echo "$*" >>"$REQUESTS"
case $url in {cases} *) echo "nobody expected $url" >&2; exit 99 ;; esac
"""
GOOD: Mapping[str, str] = {
    "https://shop.example.com/": "printf 401",
    "http://shop.example.com/": "printf 308",
    "http://notes.example.com/": "printf 200",
    "http://kbootstrap-verify.old.example.com/": "printf 503",
}


@dataclass
class World:
    """The cluster and the fake curl's responses."""

    cluster: Cluster
    directory: Path

    def outcomes(self, **answers: str) -> list[CaseOutcome]:
        """Run the suite. Keyword arguments replace the default responses, by scheme and hostname."""
        responses = {**GOOD, **{url: answers[key] for url in GOOD for key in answers if key in url.replace("://", "_")}}
        cases = " ".join(f"{url}) {answer} ;;" for url, answer in responses.items())
        (self.directory / "curl").write_text(CURL.format(cases=cases))
        (self.directory / "curl").chmod(0o755)
        return outcomes_of(CLUSTER, [SUITE], {"w1": LocalConnection("w1")}, cluster=self.cluster)  # type: ignore[dict-item]

    @property
    def requests(self) -> str:
        return (self.directory / "requests").read_text()


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    now = datetime.now(UTC)
    ca = create_pki("outside", now, 365).kubernetes
    spec = CertificateSpec("shop", names=("shop.example.com",), server=True)
    certificate, _ = issue_certificate(ca, spec, now, 90)
    (tmp_path / "shop.crt").write_bytes(certificate)
    applications = {
        "shop": {
            "server_names": ["shop.example.com"],
            "certificate": tmp_path / "shop.crt",
            "key": "k",
            "node_port": 1,
        },
        "notes": {"protocol": "http", "server_names": ["notes.example.com"], "node_port": 2},
        "old": {"protocol": "http", "server_names": ["*.old.example.com"], "node_port": 3},
        "queue": {"protocol": "tcp", "port": 1, "node_port": 4},
    }
    bare = TOPOLOGIES["load-balancers"]
    parsed = {name: Application.model_validate(one) for name, one in applications.items()}
    # 127.0.0.1 replaces the VIP: nothing listens on its port 1, and curl is a fake.
    endpoint = bare.settings.endpoint.model_copy(update={"vip": "127.0.0.1"})
    settings = bare.settings.model_copy(update={"applications": parsed, "endpoint": endpoint})
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("REQUESTS", str(tmp_path / "requests"))
    return World(replace(bare, settings=settings), tmp_path)


def test_the_suite_runs_only_with_applications(world: World) -> None:
    assert SUITE in cluster_suites(world.cluster)
    assert SUITE not in cluster_suites(TOPOLOGIES["vip"])


def test_any_response_passes_but_no_response_fails(world: World) -> None:
    """Nothing listens for `queue` here."""
    assert failed_tests(world.outcomes()) == {"test_answers[queue]"}


def test_the_key_must_match_the_inventory(world: World) -> None:
    world.outcomes()
    certificate = x509.load_pem_x509_certificate((world.directory / "shop.crt").read_bytes())
    key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    pin = base64.b64encode(hashlib.sha256(key).digest()).decode()
    assert f"--insecure --pinnedpubkey sha256//{pin} --resolve shop.example.com:443:127.0.0.1" in world.requests


@pytest.mark.parametrize(
    ("url", "answer", "found"),
    [
        ("https_shop", "printf 000; exit 90", "its key does not match the inventory's certificate"),
        ("https_shop", "printf 502", "502: no worker responds"),
        ("https_shop", "printf 000; exit 7", "nothing is listening"),
        ("http_shop", "printf 200", "200 instead of 308"),
        ("http_notes", "printf 000; exit 28", "timed out"),
        ("http_notes", "printf 504", "504: no worker responds"),
        ("http_notes", "exit 99", "the request failed with exit code 99"),
    ],
)
def test_the_cause_is_reported(world: World, url: str, answer: str, found: str) -> None:
    name = url.partition("_")[2]
    outcomes = world.outcomes(**{url: answer})
    assert failed_tests(outcomes) == {"test_answers[queue]", f"test_answers[{name}]"}
    [finding] = [one.finding for one in outcomes if one.finding and one.test == f"test_answers[{name}]"]
    assert f"{name}.example.com at 127.0.0.1 (w1): {found}" in (finding.found or "")
