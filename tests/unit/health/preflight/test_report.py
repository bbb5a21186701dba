"""The checks that `preflight` runs in addition to those of every plan."""

from typing import Any

from kbootstrap.errors import Unreachable
from kbootstrap.facts.fact import Fact
from kbootstrap.facts.installed.pki import ClusterRemnants, pki_facts
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.health.preflight.report import host_reports, unusable_keys
from kbootstrap.planning.initial_facts import InitialFacts
from tests.support.preflight_facts import cluster, host_facts

CLUSTER = cluster()


def looked(remains: tuple[str, ...]) -> dict[str, InitialFacts]:
    """Hosts without any keys; cp2 has remains of a cluster."""
    found = {}
    for host in CLUSTER.hosts:
        none: dict[Fact[Any], object] = {fact: ABSENT for fact in pki_facts(host) if isinstance(fact, PathState)}
        found[host.name] = host_facts(
            CLUSTER, host.name, none | {ClusterRemnants(): remains if host.name == "cp2" else ()}
        )
    return found


def test_cluster_data_without_keys_is_reported_with_a_remedy() -> None:
    [finding] = unusable_keys(CLUSTER, looked(("/var/lib/etcd/member",)))
    assert finding.fatal
    assert "remnants of a cluster (cp2: /var/lib/etcd/member)" in finding.message
    assert finding.hint.endswith("on these hosts: rm -r /var/lib/etcd/member")


def test_no_finding_for_new_hosts_or_when_a_host_is_unreachable() -> None:
    assert unusable_keys(CLUSTER, looked(())) == []
    some = looked(("/var/lib/etcd/member",))
    del some["cp1"]
    assert unusable_keys(CLUSTER, some) == []


def test_the_output_of_an_unreadable_host_is_shown() -> None:
    failure = Unreachable("the login of root runs no commands", output="Welcome\nrbash: exec: restricted", hint="chsh")
    [host] = [host for host in host_reports(CLUSTER, {}, {"cp1": failure}) if host.findings]
    [finding] = host.findings
    assert finding.message == "the login of root runs no commands: Welcome; rbash: exec: restricted"
    assert finding.hint == "chsh"
