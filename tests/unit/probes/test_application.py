"""Deployment, readiness and removal of the application under test."""

import json
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest

from kbootstrap.errors import CheckFailed, Unreachable
from kbootstrap.events import Event
from kbootstrap.kube.client import ApiError, Client
from kbootstrap.probes import application
from kbootstrap.probes.application import (
    NAMESPACES,
    Application,
    ProbeNamespace,
    create_api,
    deployed_application,
    fit_to_nodes,
    manifests,
    wait_until_responding,
)
from kbootstrap.probes.replicas import ready_replicas
from kbootstrap.probes.spec import Target
from tests.support.probes.nodes import CONTROL_PLANE, node
from tests.support.probes.server import OK, Reaction, Request, Server, answer, serving

APPLICATION = Application("registry.k8s.io/agnhost:1")


def by_kind(made: Application) -> dict[str, dict]:  # type: ignore[type-arg]
    return {item["kind"]: item for item in manifests(made)}


@pytest.mark.parametrize(
    ("nodes", "drains", "tolerates", "budget"),
    [
        ([node("cp1", CONTROL_PLANE), node("w1"), node("w2")], [["w1"], ["w2"]], False, 1),
        ([node("w1"), node("w2", "spot", effect="PreferNoSchedule")], [], False, 1),
        ([node("cp1", CONTROL_PLANE), node("w1")], [], True, 1),
        ([node("cp1", CONTROL_PLANE), node("w1"), node("w2", "gpu")], [], True, 1),
        ([node("cp1", CONTROL_PLANE), node("w1"), node("away")], [], True, 1),
        ([node("cp1", CONTROL_PLANE), node("w1"), node("w2")], [["w1", "w2"]], True, 1),
        ([node("cp1")], [["cp1"]], True, 0),
        ([node("cp1", CONTROL_PLANE, "node.kubernetes.io/unschedulable"), node("w1")], [], True, 0),
    ],
)
def test_the_budget_never_blocks_a_drain(nodes, drains, tolerates, budget) -> None:
    fitted = fit_to_nodes(replace(APPLICATION, avoided_nodes=("away",)), nodes, drains)
    assert (fitted.on_control_plane, fitted.ready_always) == (tolerates, budget)


def test_every_selector_finds_the_pods() -> None:
    found = by_kind(APPLICATION)
    template = found["Deployment"]["spec"]["template"]
    labels = template["metadata"]["labels"]
    for selector in (
        found["Deployment"]["spec"]["selector"]["matchLabels"],
        found["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"],
        found["Service"]["spec"]["selector"],
    ):
        assert selector == labels
    assert ProbeNamespace("here", 1).pods.endswith(f"app%3D{labels['app']}")


def test_the_manifests_describe_a_typical_application() -> None:
    found = by_kind(APPLICATION)
    deployment, pod = found["Deployment"]["spec"], found["Deployment"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert (deployment["replicas"], found["PodDisruptionBudget"]["spec"]["minAvailable"]) == (2, 1)
    assert container["image"] == APPLICATION.image
    assert container["readinessProbe"]["httpGet"]["port"] == found["Service"]["spec"]["ports"][0]["targetPort"] == 8080
    assert pod["terminationGracePeriodSeconds"] > container["lifecycle"]["preStop"]["sleep"]["seconds"] >= 3
    assert "lifecycle" not in str(by_kind(Application("x", can_sleep=False)))
    assert "tolerations" not in pod
    tolerant = by_kind(Application("x", on_control_plane=True))["Deployment"]["spec"]["template"]["spec"]
    assert tolerant["tolerations"] == [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]


@dataclass
class FakeApi:
    """A fake API. `fail` overrides the first responses."""

    stale: tuple[str, ...] = ()
    fail: list[Reaction] = field(default_factory=list)
    gone: set[str] = field(default_factory=set)
    deleted: list[str] = field(default_factory=list)
    applied: list[str] = field(default_factory=list)

    def __call__(self, request: Request) -> Reaction:
        if self.fail:
            return self.fail.pop(0)
        path = urlsplit(request.path).path
        if request.method == "PATCH":
            return self._apply(path, json.loads(request.body))
        if request.method == "DELETE":
            self.deleted.append(request.path)
            self.gone.add(path)
            return OK
        if path == NAMESPACES:
            return listed(self.stale)
        return OK if path not in self.gone else Reaction(answer("404 Not Found", b'{"message": "it is gone"}'))

    def _apply(self, path: str, body: dict) -> Reaction:  # type: ignore[type-arg]
        self.applied.append(path)
        if body["kind"] == "Service":
            body["spec"]["ports"][0]["nodePort"] = 31234
        return Reaction(answer(body=json.dumps(body).encode()))


def listed(names: tuple[str, ...], place: str = "") -> Reaction:
    """A page of a list."""
    items = [{"metadata": {"name": name}} for name in names] or None
    return Reaction(answer(body=json.dumps({"items": items, "metadata": {"continue": place}}).encode()))


def api(server: Server, timeout: float = 10.0) -> Client:
    return create_api(server.target, server.credentials, timeout)


def test_the_application_is_deployed_and_removed(tmp_path: Path) -> None:
    fake, events = FakeApi(stale=("kbootstrap-probe-old",)), list[Event]()
    with (
        serving(tmp_path, fake) as server,
        deployed_application(api(server), APPLICATION, "here", events.append) as stage,
    ):
        assert stage == ProbeNamespace("here", 31234)
        assert fake.deleted == [f"{NAMESPACES}/kbootstrap-probe-old"]
        assert {path.rpartition("namespaces/here")[2] for path in fake.applied} == {
            "",
            "/configmaps/read",
            "/deployments/application",
            "/poddisruptionbudgets/application",
            "/services/application",
        }
        assert "/apis/policy/v1/namespaces/here/poddisruptionbudgets/application" in fake.applied
        assert stage.read in fake.applied
    assert fake.deleted[1:] == [f"{NAMESPACES}/here", f"{NAMESPACES}/here/pods?gracePeriodSeconds=0"]
    assert events == []


def test_ingresses_route_by_hostname(tmp_path: Path) -> None:
    fake = FakeApi()
    known = replace(APPLICATION, ingress_classes=("traefik", "traefik-shop"))
    with serving(tmp_path, fake) as server, deployed_application(api(server), known, "here", lambda _: None):
        pass
    ingresses = "/apis/networking.k8s.io/v1/namespaces/here/ingresses"
    assert {f"{ingresses}/traefik", f"{ingresses}/traefik-shop"} <= {*fake.applied}


def test_the_application_is_removed_after_a_failure(tmp_path: Path) -> None:
    fake = FakeApi()
    with (
        serving(tmp_path, fake) as server,
        pytest.raises(ZeroDivisionError),
        deployed_application(api(server), APPLICATION, "here", lambda _: None),
    ):
        raise ZeroDivisionError
    assert f"{NAMESPACES}/here" in fake.deleted


def test_a_failed_removal_is_reported_but_not_an_error(tmp_path: Path) -> None:
    events: list[Event] = []
    with (
        serving(tmp_path, FakeApi()) as server,
        deployed_application(api(server, 0.1), APPLICATION, "here", events.append),
    ):
        server.stop()
    [note] = events
    assert "could not be deleted" in note.text


@pytest.mark.parametrize(
    "passing",
    [
        Reaction(then="reset"),
        Reaction(answer("503 Service Unavailable")),
        Reaction(answer("429 Too Many Requests", Retry_After="1")),
        Reaction(answer("500 Oops", b'{"message": "etcdserver: leader changed"}')),
    ],
)
def test_transient_errors_are_retried(tmp_path: Path, passing: Reaction) -> None:
    with serving(tmp_path, FakeApi(stale=("a",), fail=[passing, passing])) as server:
        assert list(api(server).names(NAMESPACES)) == ["a"]


def test_persistent_errors_are_raised(tmp_path: Path) -> None:
    with serving(tmp_path, lambda _: Reaction(answer("403 Forbidden", b'{"message": "no"}'))) as server:
        with pytest.raises(ApiError, match="403: no"):
            api(server).get("/x")
        server.react = lambda _: Reaction(answer("503 Oops"))
        with pytest.raises(ApiError, match="503"):
            api(server, 0.1).get("/x")
        gone = api(server, 0.1)
    with pytest.raises(Unreachable, match="does not respond"):
        gone.get("/x")


def test_lists_are_read_page_by_page(tmp_path: Path) -> None:
    pages = {"": (("a", "b"), "one"), "one": ((), "two"), "two": (("c",), "")}

    def react(request: Request) -> Reaction:
        query = parse_qs(urlsplit(request.path).query)
        return listed(*pages[query.get("continue", [""])[0]])

    with serving(tmp_path, react) as server:
        assert list(api(server).names("/objects")) == ["a", "b", "c"]


def test_an_expired_list_is_restarted(tmp_path: Path) -> None:
    answers = [listed(("a",), "one"), Reaction(answer("410 Gone")), listed(("a", "b"))]
    with serving(tmp_path, lambda _: answers.pop(0)) as server:
        assert set(api(server).names("/objects")) == {"a", "b"}


def test_ports_are_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = [Reaction(then="reset"), Reaction(answer("503 Not yet"))]
    react: Callable[[Request], Reaction] = lambda _: answers.pop(0) if answers else OK  # noqa: E731
    with serving(tmp_path, react, plain=True) as server:
        wait_until_responding([server.target], "/hostname", 1.0)
        assert len(server.requests) == 3
        monkeypatch.setattr(application, "READY_SECONDS", 0.3)
        server.react = lambda _: Reaction(answer("503 No"))
        with pytest.raises(CheckFailed, match="does not respond on w1"):
            wait_until_responding([Target(server.target.host, server.target.port, "w1")], "/hostname", 1.0)


def test_replicas_are_counted_as_the_budget_counts_them() -> None:
    def pod(ready: str, **metadata: str) -> dict[str, object]:
        return {"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": ready}]}}

    pods = [pod("True"), pod("False"), pod("Unknown"), pod("True", deletionTimestamp="now"), {"metadata": {}}]
    assert ready_replicas(json.dumps({"items": pods}).encode()) == 1
