"""Changing the NodePort range: Services outside it are reported until the apiservers are updated."""

import secrets

import pytest

from kbootstrap.components.control_plane.kube_apiserver import FLAGS
from kbootstrap.events import Event, Note
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.service_cidrs import NodePorts
from kbootstrap.kube.requests import ApiResponse
from kbootstrap.planning.transitions.services import FLAG, warn_of_node_ports
from tests.support.fakes import FakeConnection
from tests.support.golden import contexts
from tests.support.guards.stage import BOUNDARY, expect_facts
from tests.support.responses import failed, listing, printed


def service(name: str, **spec: object) -> dict[str, object]:
    return {"metadata": {"namespace": "shop", "name": name}, "spec": spec}


SERVICES = listing(
    service("db", ports=[{"port": 5432}]),
    service("web", ports=[{"port": 80, "nodePort": 32100}, {"port": 443, "nodePort": 30443}]),
    service("tcp", ports=[{"port": 80, "nodePort": 30080}], healthCheckNodePort=31555),
    service("elsewhere"),
)


@pytest.fixture(autouse=True)
def boundary(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(secrets, "token_hex", lambda _bytes: BOUNDARY)


def warnings_for(
    wanted: str, was: str | None = "30000-32767", services: ApiResponse = SERVICES, **settings: object
) -> list[str]:
    """Return the notes for the given ranges of the inventory and the apiservers."""
    cluster = contexts.cluster(
        contexts.TOPOLOGIES["vip"].hosts,
        {"endpoint": {"vip": "198.18.0.100"}, "network": {"node_ports": wanted}, **settings},
    )
    events: list[Event] = []
    seen = {"w1": Facts({}), "cp1": Facts({FLAGS: {FLAG: (was,)} if was else {}})}
    host = FakeConnection("cp1")
    expect_facts(host, {NodePorts(): printed(services)})
    warn_of_node_ports(cluster, {"cp1": host}, seen, events.append)
    return [event.text for event in events if isinstance(event, Note)]


def test_services_outside_a_new_range_are_reported() -> None:
    [text] = warnings_for("30000-31000")
    assert "outside of network.node_ports 30000-31000: shop/tcp 31555, shop/web 32100." in text


@pytest.mark.parametrize(
    ("wanted", "was"), [("30000-32767", "30000-32767"), ("30000-31000", None), ("30000-32200", "30000-32767")]
)
def test_no_warning_when_no_port_is_outside_or_nothing_changes(wanted: str, was: str | None) -> None:
    assert warnings_for(wanted, was) == []


def test_a_failed_list_is_reported() -> None:
    [text] = warnings_for("30000-31000", services=failed(429))
    assert "did not list Services" in text


def test_a_range_in_extra_args_suppresses_the_warning() -> None:
    assert warnings_for("30000-31000", kube_apiserver={"extra_args": {FLAG: "30000-32767"}}) == []
