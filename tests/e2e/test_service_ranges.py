"""Services migrate to a new Service CIDR, tested against real apiservers without hosts or pods."""

from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.service_cidrs import ServiceCidrState
from kbootstrap.planning.transitions.services import stranded_services
from tests.support.e2e.service_trial import NEW, OLD, Trial, trial_of
from tests.support.golden import contexts


@pytest.fixture
def trial(tmp_path: Path) -> Iterator[Trial]:
    with trial_of(tmp_path) as trial:
        yield trial


def test_services_migrate_to_another_cidr(trial: Trial) -> None:
    trial.ask("create", "service", "clusterip", "web", "--tcp=80")
    beside = {"services": NEW, "former_services": [OLD]}

    trial.second_apiserver(NEW)
    trial.ask("create", "service", "clusterip", "db", "--tcp=80")
    trial.without_the_first()
    assert all(IPv4Address(addresses[0]) in IPv4Network(OLD) for addresses in trial.services().values())

    assert trial.up(beside)
    services = trial.services()
    assert services["kubernetes"] == ["10.97.0.1", "10.0.0.1"]
    assert services["kube-dns"] == ["10.97.0.10"]
    assert services["kube-dns-beside-10-97-0-0-16"][1:] == ["10.0.0.10"]
    assert set(services) == {"kubernetes", "kube-dns", "kube-dns-beside-10-97-0-0-16", "web", "db"}
    assert trial.up(beside) == "", "a second run is empty"

    left = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"network": {"services": NEW}})
    [problem] = stranded_services(left, Facts({ServiceCidrState(): trial.known()}))
    assert problem.message.endswith("default/db, default/web")
    advice = (problem.hint or "").partition("`")[2].rstrip("`")
    for name in ("web", "db"):
        way = advice.replace("-n NAMESPACE NAME", name).replace(
            "kubectl", f"{trial.kubectl} --kubeconfig={trial.kubeconfig}"
        )
        trial.run(way)
        assert IPv4Address(trial.services()[name][0]) in IPv4Network(NEW)

    assert trial.up({"services": NEW})
    assert {name: len(addresses) for name, addresses in trial.services().items()} == dict.fromkeys(
        ("kubernetes", "kube-dns", "web", "db"), 1
    )
    assert trial.up({"services": NEW}) == "", "a second run is empty"
    assert [one.cidr for one in trial.known().cidrs if not one.terminating] == [NEW]


def test_a_larger_cidr_with_the_same_first_address_moves_no_service(trial: Trial) -> None:
    trial.ask("create", "service", "clusterip", "web", "--tcp=80")
    larger = "10.0.0.0/16"
    trial.second_apiserver(larger)
    trial.without_the_first()
    before = trial.services()
    assert trial.up({"services": larger, "former_services": [OLD]})
    assert trial.up({"services": larger})
    assert trial.services() == before
    assert [one.cidr for one in trial.known().cidrs if not one.terminating] == [larger]


def test_the_migration_can_be_rolled_back(trial: Trial) -> None:
    trial.controllers()
    trial.up({"services": NEW, "former_services": [OLD]})
    trial.up({"services": OLD, "former_services": [NEW]})
    services = trial.services()
    assert services["kubernetes"] == ["10.0.0.1", "10.97.0.1"]
    assert services["kube-dns"] == ["10.0.0.10"]
    trial.up({"services": OLD})
    assert trial.services() == {"kubernetes": ["10.0.0.1"], "kube-dns": ["10.0.0.10"]}
    assert [one.cidr for one in trial.known().cidrs if not one.terminating] == [OLD]
