"""ufw and firewalld are checked by how their rules treat the cluster's traffic."""

from dataclasses import replace
from typing import Any

import pytest

from kbootstrap.facts.fact import Fact
from kbootstrap.facts.network.firewalld import PERMANENT, POLICIES, ZONES, FirewalldFiles
from kbootstrap.facts.network.ufw import Ufw
from kbootstrap.health.preflight.firewalls import UFW_HAS_IPV6, check_firewalls, is_yet_to_open
from kbootstrap.health.preflight.software import IS_MANAGED
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.sections.settings import Settings
from kbootstrap.steps.firewall import RECORD
from tests.support.firewall_facts import file, with_policies
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.preflight_facts import cluster, findings, host, host_facts, initial_facts, warnings
from tests.support.settings.firewalls import managed

CLUSTER = cluster()
WITH_LVS = replace(
    cluster(
        Settings.model_validate({"endpoint": {"mode": "external", "vip": "198.18.0.100"}, "load_balancer": {"lvs": {}}})
    ),
    hosts=(*CLUSTER.hosts, *(host(f"lb{number}", 90 + number, Role.LOAD_BALANCER) for number in (1, 2))),
)
DROPS = 'DEFAULT_INPUT_POLICY="DROP"\n'
DEFAULT_RULES = """\
-A ufw-before-input -i lo -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A ufw-before-input -m conntrack --ctstate INVALID -j DROP
-A ufw-before-input -p icmp --icmp-type echo-request -j ACCEPT
-A ufw-before-input -p udp --sport 67 --dport 68 -j ACCEPT
-A ufw-before-input -j ufw-not-local
-A ufw-user-input -p tcp --dport 22 -j ACCEPT
"""
"""The rules as ufw 0.36 stores them, with SSH allowed."""


def refused(name: str, *rules: str, policy: str = DROPS, visited: bool = False, of: Cluster = CLUSTER) -> list[str]:
    """Return the findings for a host whose ufw has these additional rules."""
    text = policy + DEFAULT_RULES + "".join(f"-A ufw-user-input {rule} -j ACCEPT\n" for rule in rules)
    facts: dict[Fact[Any], object] = {Ufw(): Ufw().value(text.encode()), IS_MANAGED: visited}
    seen = initial_facts(of, **{name: host_facts(of, name, facts)})
    return [f"{problem.message}\n{problem.hint}" for problem in (warnings if visited else findings)(of, seen)]


def test_dual_stack_needs_ipv6_in_ufw_and_both_pod_cidrs_in_a_zone() -> None:
    dual = TOPOLOGIES["dual-stack"]
    section = Settings.model_validate({"host": {"firewall": "manage"}}).host
    managed = replace(dual, settings=dual.settings.model_copy(update={"host": section}))

    def hints(of: Cluster, changed: dict[Fact[Any], object]) -> str:
        return " ".join(
            str(one.hint) for one in check_firewalls(of, of.host("w1"), host_facts(of, "w1", changed).facts)
        )

    ufw: dict[Fact[Any], object] = {Ufw(): Ufw().value((DROPS + DEFAULT_RULES).encode())}
    assert hints(managed, ufw) == ""
    assert "IPV6=yes" in hints(managed, ufw | {UFW_HAS_IPV6: False})
    assert " 2001:2::11 " in hints(dual, ufw)
    zones = ZONES.value(b"\ntrusted\n  target: ACCEPT\n  ingress-priority: 0\n  sources: 10.244.0.0/16\n")
    assert "for from in fd00:10:244::/48;" in hints(managed, {ZONES: zones})


def test_a_disabled_ufw_is_ignored() -> None:
    assert Ufw().value(b"") is None


def test_a_ufw_that_allows_only_ssh_is_rejected_with_a_fix() -> None:
    [message] = refused("w1")
    assert "w1: its firewall (ufw) blocks traffic that the cluster needs: tcp port 10250 from cp1" in message
    assert "set host: {firewall: manage}, or on the host: for from in 10.244.0.0/16 198.18.0.11 " in message
    assert " 198.18.0.12/31 198.18.0.21; do ufw allow from $from; done" in message


@pytest.mark.parametrize(
    ("name", "rules"),
    [
        ("w1", ["-s 198.18.0.11", "-s 198.18.0.12", "-s 198.18.0.13"]),
        ("w1", ["-s 198.18.0.0/24"]),
        ("w1", ["-p tcp --dport 10250", "-p udp --dport 8472"]),
        ("w1", ["-i eth1"]),
        ("cp1", ["-s 198.18.0.0/24", "-s 10.244.0.0/16"]),
        ("cp1", ["-p tcp -m multiport --dports 2379:2380,6443,10250", "-p udp -m udp --dport 8472", "-p vrrp"]),
    ],
)
def test_a_ufw_that_allows_cluster_traffic_passes(name: str, rules: list[str]) -> None:
    assert refused(name, *rules) == []


def test_the_first_matching_rule_or_the_default_policy_decides() -> None:
    assert refused("w1", policy='DEFAULT_INPUT_POLICY="ACCEPT"\n') == []
    [message] = refused("cp1", "-s 198.18.0.0/24")
    assert "tcp port 6443 from pods\n" in message
    assert "for from in 10.244.0.0/16 " in message


@pytest.mark.parametrize(
    ("name", "rules", "lacks"),
    [
        ("lb1", ["-p tcp --dport 6443", "-p vrrp"], "udp port 8848 from lb2"),
        ("lb1", ["-p tcp --dport 6443", "-p vrrp", "-p udp --dport 8848"], ""),
        ("cp1", ["-p tcp -m multiport --dports 2379:2380,6443,10250", "-p udp --dport 8472"], "tcp port 6445 from lb1"),
        ("cp1", ["-p tcp -m multiport --dports 2379:2380,6443,6445,10250", "-p udp --dport 8472"], ""),
    ],
)
def test_lvs_needs_ports_of_its_own(name: str, rules: list[str], lacks: str) -> None:
    message = refused(name, *rules, of=WITH_LVS)
    assert len(message) == bool(lacks)
    assert all(lacks in one for one in message)


def test_a_running_cluster_only_gets_a_warning() -> None:
    assert len(refused("w1", visited=True)) == 1


MANAGED = managed()
FILES = """\
DefaultZone=public
/usr/lib/firewalld/services/ssh.xml:<port protocol="tcp" port="22"/
/usr/lib/firewalld/services/kubelet.xml:<port protocol="tcp" port="10250"/
/usr/lib/firewalld/services/node.xml:<port protocol="tcp" port="1"/
/etc/firewalld/services/node.xml:<include service="kubelet"/
/etc/firewalld/services/node.xml:<port port="8472" protocol="udp"/
"""


def zone(name: str, *rich: str, target: str = "default", **settings: str) -> str:
    """Return a zone as `firewall-cmd --list-all-zones` prints it."""
    rows = "".join(f"  {key}: {value}\n" for key, value in {"target": target, "interfaces": "", **settings}.items())
    return f"{name} (active)\n{rows}  rich rules: \n" + "".join(f"\t{rule}\n" for rule in rich) + "\n"


PUBLIC = zone("public", services="ssh")
TRUSTED_PODS = zone("trusted", target="ACCEPT", sources="10.244.0.0/16")


def firewalld(zones: str, saved: str | None = None, options: str = "") -> dict[Fact[Any], object]:
    return {
        ZONES: ZONES.value(f"\n{zones}".encode()),
        PERMANENT[0]: ZONES.value(f"\n{saved or zones}".encode()),
        POLICIES: {},
        FirewalldFiles(): FirewalldFiles().value(f"{FILES}{options}".encode()),
    }


def errors(facts: dict[Fact[Any], object], of: Cluster = CLUSTER) -> str:
    found = findings(of, initial_facts(of, w1=host_facts(of, "w1", facts)))
    return "\n".join(f"{problem.message}\n{problem.hint}" for problem in found)


@pytest.mark.parametrize(
    ("zones", "blocked"),
    [
        (PUBLIC, "tcp port 10250 from cp1"),
        (PUBLIC + zone("trusted", target="ACCEPT", sources="198.18.0.0/24 10.244.0.0/16 fd00::/8"), ""),
        (PUBLIC + zone("trusted", target="ACCEPT", sources="198.18.0.0/24"), "forwarded traffic of pods"),
        (zone("public", services="node") + TRUSTED_PODS, ""),
        (zone("public", services="node") + zone("trusted", target="ACCEPT", interfaces="cni0"), ""),
        (zone("public", services="kubelet") + TRUSTED_PODS, "udp port 8472 from cp1"),
        (zone("public", services="node") + zone("home", sources="198.18.0.12") + TRUSTED_PODS, "10250 from cp2"),
        (PUBLIC + zone("work", interfaces="eth0", ports="10000-11000/tcp 8472/udp") + TRUSTED_PODS, ""),
        (zone("public", 'rule family="ipv4" source ipset="nodes" accept') + TRUSTED_PODS, ""),
        (zone("public", 'rule service name="kubelet" drop', services="node") + TRUSTED_PODS, "10250 from cp1"),
        ("", "does not list its zones"),
    ],
)
def test_firewalld_is_checked_by_its_zones(zones: str, blocked: str) -> None:
    message = errors(firewalld(zones))
    assert blocked in message
    assert bool(message) == bool(blocked)


def test_a_managed_firewall_is_refused_only_for_a_rule_that_denies() -> None:
    assert errors(firewalld(PUBLIC + zone("drop", target="DROP", sources="198.18.0.0/24")), MANAGED) == ""
    assert refused("w1", of=MANAGED) == []
    denying = zone("public", 'rule family="ipv4" source address="198.18.0.13" reject')
    assert "denies traffic that the cluster needs: tcp port 10250 from cp3" in errors(firewalld(denying), MANAGED)


def test_unsaved_settings_are_refused_only_before_a_reload() -> None:
    unsaved = firewalld(PUBLIC, saved=zone("public"))
    assert "settings differ in: public" in errors(unsaved, MANAGED)
    assert errors(unsaved | with_policies(), MANAGED) == ""
    assert errors(firewalld(zone("public", interfaces="eth0"), saved=zone("public")), MANAGED) == ""


def test_firewalld_2_needs_the_pods_in_a_zone() -> None:
    public = PUBLIC.replace("  target", "  ingress-priority: 0\n  target")
    assert "for from in 10.244.0.0/16; do" in errors(firewalld(public), MANAGED)
    assert errors(firewalld(public + TRUSTED_PODS), MANAGED) == ""


def test_strict_forward_ports_are_refused() -> None:
    assert "StrictForwardPorts=no" in errors(firewalld(PUBLIC, options="StrictForwardPorts=yes\n"), MANAGED)


def test_the_key_cannot_be_removed_while_the_cluster_depends_on_its_rules() -> None:
    assert "keep host: {firewall: manage}" in errors(firewalld(PUBLIC) | {RECORD: file(""), IS_MANAGED: True})


def test_ports_are_not_probed_while_up_is_yet_to_open_them() -> None:
    def is_skipped(of: Cluster, facts: dict[Fact[Any], object]) -> bool:
        return is_yet_to_open(of, of.host("w1"), host_facts(of, "w1", facts).facts)

    assert is_skipped(MANAGED, firewalld(PUBLIC))
    assert not is_skipped(MANAGED, {})
    assert not is_skipped(CLUSTER, firewalld(PUBLIC))
