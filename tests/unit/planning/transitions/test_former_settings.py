"""What `plan` and `up` report while a running cluster has former settings."""

from dataclasses import replace

import pytest

from kbootstrap.components.failover import MARKER
from kbootstrap.components.node.cni_migration import USES_FLANNEL
from kbootstrap.events import Event, Note
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.settings import Settings
from kbootstrap.planning.transitions.former_settings import report_former_settings
from tests.support.golden import contexts
from tests.support.settings.pod_cidrs import HOSTS, NEW, OLD, made, seen


def notes_for(cluster: Cluster, looks: dict[str, Facts]) -> str:
    events: list[Event] = []
    report_former_settings(cluster, looks, events.append)
    assert all(isinstance(event, Note) for event in events)
    return "\n".join(event.text for event in events)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"network": {"former_domains": ["one.example", "two.example"]}}, "tokens of one.example and two.example stay"),
        ({"network": {"former_services": ["10.97.0.0/16"]}}, "Services keep their addresses in 10.97.0.0/16"),
        (
            {"endpoint": {"vip": "198.18.0.101", "former_vips": ["198.18.0.100"]}},
            "the API is still served at 198.18.0.100: replace kubeconfigs",
        ),
    ],
)
def test_former_settings_that_users_migrate_from(settings: dict[str, object], expected: str) -> None:
    text = notes_for(contexts.cluster(HOSTS, settings), {})
    assert expected in text
    assert "remove `" in text


def test_no_notes_without_former_values() -> None:
    older = seen("10.244.0.0/24", cluster_cidr=OLD)
    assert "`failover: {timing: fast}`" in notes_for(made(), older)
    marked = {name: facts.merged(Facts({PathState(MARKER.path): PathStat("file")})) for name, facts in older.items()}
    assert notes_for(made(), marked) == ""


@pytest.mark.parametrize(
    ("timing", "grace", "expected"),
    [
        ("fast", "10s", "is 10 s: below 16 s"),
        ("fast", "20s", ""),
        ("upstream", "20s", "is 20 s: below 32 s"),
        ("upstream", "1m", ""),
    ],
)
def test_a_grace_period_that_marks_live_nodes_not_ready(timing, grace, expected):
    manager = {"extra_args": {"node-monitor-grace-period": grace}}
    settings = Settings.model_validate({"failover": {"timing": timing}, "kube_controller_manager": manager})
    text = notes_for(replace(contexts.TOPOLOGIES["vip"], settings=settings), {})
    assert (expected in text, bool(text)) == (True, bool(expected))


@pytest.mark.parametrize(
    ("parts", "expected"),
    [
        (("10.200.0.0/24",), f"every node has left {OLD}: remove `network.former_pods` from"),
        (("10.200.0.0/24", "10.244.2.0/24"), "1 of 2 remain"),
        ((), ""),  # the API is unreachable
    ],
)
def test_nodes_leave_a_pod_cidr(parts: tuple[str, ...], expected: str) -> None:
    looks = seen(*parts) if parts else {}
    text = notes_for(made(pods=NEW, former_pods=[OLD]), looks)
    assert expected in text if expected else not text


@pytest.mark.parametrize(("stays", "expected"), [(None, "every node has left flannel"), ("w1", "1 of 4 remain")])
def test_nodes_leave_flannel(stays: str | None, expected: str) -> None:
    looks = {host.name: Facts({USES_FLANNEL: host.name == stays}) for host in HOSTS}
    assert expected in notes_for(made(cni="none", former_cni="flannel"), looks)
