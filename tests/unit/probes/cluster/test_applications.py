"""Probing applications by hostname as users do, trusting only the inventory's certificate."""

from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.events import Event, Note
from kbootstrap.kube.tls import Credentials
from kbootstrap.model.sections.applications import Application
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.probes.cluster import applications as workflow
from kbootstrap.probes.cluster.routes import Routes
from kbootstrap.probes.spec import Probe, Target
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.probes.server import NOW, Reaction, Server, answer, serving


class Loopback(Routes):
    """The edge is this machine."""

    def __init__(self, server: Server, applications: dict[str, Application]) -> None:
        cluster = TOPOLOGIES["load-balancers"]
        settings = cluster.settings.model_copy(update={"applications": applications})
        super().__init__(replace(cluster, settings=settings), {}, "", ExitStack())
        self.server = server

    def to_edge(self, port: int) -> Target:
        return self.server.target


def shop(certificate: Path) -> Application:
    """Created without checking its files, which is the job of `validate`."""
    return Application.model_construct(protocol="https", server_names=("*.shop.example",), certificate=certificate)


def plain() -> Application:
    return Application.model_construct(protocol="http", server_names=("notes.example",), certificate=None)


def build_probes(server: Server, **applications: Application) -> tuple[list[Probe], list[str]]:
    """The probes, and the warnings about skipped applications."""
    events: list[Event] = []
    found = list(workflow.probes(Loopback(server, applications), 50, events.append))
    return found, [event.text for event in events if isinstance(event, Note)]


@pytest.fixture(autouse=True)
def _short_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workflow, "STARTING_SECONDS", 0.5)


@pytest.fixture
def certificate(tmp_path: Path) -> Path:
    return tmp_path / "shop.crt"


@pytest.mark.parametrize("status", ["200 OK", "404 Not Found", "503 Busy"])
def test_any_response_counts_as_available(tmp_path: Path, status: str) -> None:
    with serving(tmp_path, lambda _: Reaction(answer(status)), plain=True) as server:
        [probe], events = build_probes(server, notes=plain())
    assert (probe.name, probe.rate, probe.strict, events) == ("edge.notes", 50, False, [])
    assert server.requests[0].host == "notes.example"


@pytest.mark.parametrize("status", ["502 Bad Gateway", "504 Gateway Time-out"])
def test_unresponsive_application_is_reported_and_skipped(tmp_path: Path, status: str) -> None:
    with serving(tmp_path, lambda _: Reaction(answer(status, b"")), plain=True) as server:
        assert build_probes(server, notes=plain()) == (
            [],
            [f"the application notes is not probed: status {status[:3]}"],
        )


def test_starting_application_is_retried(tmp_path: Path) -> None:
    statuses = iter(["502 Bad Gateway", "200 OK"])
    with serving(tmp_path, lambda _: Reaction(answer(next(statuses))), plain=True) as server:
        [probe], events = build_probes(server, notes=plain())
    assert (probe.name, events) == ("edge.notes", [])


def test_certificate_must_match_the_inventory(tmp_path: Path, certificate: Path) -> None:
    """The issuer is unknown, which is expected."""
    with serving(tmp_path, names=(), server_names=("*.shop.example",), anybody=True) as server:
        certificate.write_bytes(server.certificate)
        [probe], events = build_probes(server, shop=shop(certificate))
        assert events == []
        assert probe.credentials == Credentials("kbootstrap-probe.shop.example", certificate.read_text())
        other, _ = issue_certificate(server.ca, CertificateSpec("x", names=("*.shop.example",), server=True), NOW, 1)
        certificate.write_bytes(other)
        probes, [why] = build_probes(server, shop=shop(certificate))
    assert probes == []
    assert "its certificate is rejected" in why


def test_probes_share_the_rate(tmp_path: Path) -> None:
    with serving(tmp_path, plain=True) as server:
        probes, _ = build_probes(server, one=plain(), two=plain(), queue=Application.model_construct(protocol="tcp"))
    assert {probe.name: probe.rate for probe in probes} == {"edge.one": 25, "edge.two": 25}
