"""What `plan` and `up` report while a running cluster has former settings."""

import pytest

from kbootstrap.components.node.own_network import IN_FLANNEL
from kbootstrap.events import Event, Note
from kbootstrap.facts.fact import Facts
from kbootstrap.model.cluster import Cluster
from kbootstrap.workflows.converge.former import tell_former
from tests.golden import sites
from tests.unit.workflows.converge.test_pod_ranges import HOSTS, NEW, OLD, made, seen


def told(cluster: Cluster, looks: dict[str, Facts]) -> str:
    events: list[Event] = []
    tell_former(cluster, looks, events.append)
    assert all(isinstance(event, Note) for event in events)
    return "\n".join(event.text for event in events)


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ({"network": {"former_domains": ["one.example", "two.example"]}}, "tokens of one.example and two.example stay"),
        ({"network": {"former_services": ["10.97.0.0/16"]}}, "Services keep their addresses in 10.97.0.0/16"),
        (
            {"endpoint": {"vip": "198.18.0.101", "former_vips": ["198.18.0.100"]}},
            "the API is still served at 198.18.0.100: replace kubeconfigs",
        ),
    ],
)
def test_former_settings_that_users_migrate_from(settings: dict[str, object], said: str) -> None:
    text = told(sites.cluster(HOSTS, settings), {})
    assert said in text
    assert "remove `" in text


def test_no_notes_without_former_values() -> None:
    assert told(made(), seen("10.244.0.0/24", told=OLD)) == ""


@pytest.mark.parametrize(
    ("parts", "said"),
    [
        (("10.200.0.0/24",), f"every node has left {OLD}: remove `network.former_pods` from"),
        (("10.200.0.0/24", "10.244.2.0/24"), "1 of 2 remain"),
        ((), ""),  # the API does not answer
    ],
)
def test_nodes_leave_a_pod_cidr(parts: tuple[str, ...], said: str) -> None:
    looks = seen(*parts) if parts else {}
    text = told(made(pods=NEW, former_pods=[OLD]), looks)
    assert said in text if said else not text


@pytest.mark.parametrize(("stays", "said"), [(None, "every node has left flannel"), ("w1", "1 of 4 remain")])
def test_nodes_leave_flannel(stays: str | None, said: str) -> None:
    looks = {host.name: Facts({IN_FLANNEL: host.name == stays}) for host in HOSTS}
    assert said in told(made(cni="none", former_cni="flannel"), looks)
