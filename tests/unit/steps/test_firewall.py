"""The changes that open and close ports in ufw and firewalld. The suite `firewalls` runs them."""

from ipaddress import IPv4Network, IPv6Network
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.firewalld import POLICIES
from kbootstrap.facts.network.ufw import UfwLoaded
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.reference.openings import INPUT, Opening
from kbootstrap.steps.firewall import RECORD, ClosePorts, OpenPorts
from kbootstrap.steps.ufw import IPV4, IPV6
from tests.support.firewall_facts import facts, file, with_policies

ETCD = Opening(INPUT, "tcp", "2379", IPv4Network("198.18.0.11/32"))
VRRP = Opening(INPUT, "112", "", IPv4Network("198.18.0.12/31"))
RICH_ETCD = 'rule family="ipv4" source address="198.18.0.11/32" port port="2379" protocol="tcp" accept'
RICH_VRRP = 'rule family="ipv4" source address="198.18.0.12/31" protocol value="112" accept'
LOADED_VRRP = """\
loaded
-A ufw-after-input -p udp -m udp --dport 137 -j ufw-skip-to-policy-input
-A ufw-after-input -j kbootstrap-input
-A ufw-after-forward -j kbootstrap-pods
-N kbootstrap-input
-A kbootstrap-input -s 198.18.0.12/31 -p vrrp -j ACCEPT
"""


def with_ufw(loaded: str) -> dict[Fact[Any], object]:
    return {PathState(IPV4.file): file("*filter\nCOMMIT\n"), UfwLoaded(): UfwLoaded().value(loaded.encode())}


def script(step: OpenPorts | ClosePorts, seen: Facts) -> str:
    change = step.diff(seen, frozenset())
    return change.script if change else ""


def test_a_host_without_a_firewall_only_gets_the_record() -> None:
    change = OpenPorts(frozenset({ETCD})).diff(facts(), frozenset())
    assert change is not None
    assert change.diff == f"+ {INPUT}: from 198.18.0.11/32 protocol tcp port 2379\nwrite {RECORD.path}"
    assert script(OpenPorts(frozenset({ETCD})), facts([ETCD])) == ""


def test_ufw_is_loaded_only_if_it_is_enabled_and_its_rules_differ() -> None:
    step = OpenPorts(frozenset({VRRP}))
    for loaded in ("", LOADED_VRRP):
        assert "after.rules" in script(step, facts([VRRP], with_ufw(loaded)))
        assert "iptables-restore" not in script(step, facts([VRRP], with_ufw(loaded)))
    for edited in (f"{LOADED_VRRP}-A {INPUT} -j DROP\n", LOADED_VRRP.replace(f"-A ufw-after-input -j {INPUT}\n", "")):
        assert "iptables-restore" in script(step, facts([VRRP], with_ufw(edited)))


def test_former_ports_stay_open_until_they_are_closed() -> None:
    seen = facts([VRRP], with_ufw(LOADED_VRRP) | with_policies(RICH_VRRP))
    opening, closing = script(OpenPorts(frozenset({ETCD})), seen), script(ClosePorts(frozenset({ETCD})), seen)
    assert f"--add-rich-rule='{RICH_ETCD}'" in opening
    assert "-p 112 -j ACCEPT" in opening
    assert "--remove" not in opening
    assert f"--remove-rich-rule='{RICH_VRRP}'" in closing
    assert "--dport 2379 -j ACCEPT" in closing
    assert "-p 112" not in closing
    assert "--add" not in closing
    assert script(ClosePorts(frozenset({ETCD, VRRP})), seen) == ""


def test_ipv6_rules_are_added_and_removed_apart_from_those_of_ipv4() -> None:
    api = Opening(INPUT, "tcp", "6443", IPv6Network("2001:2::11/128"))
    ipv6: dict[Fact[Any], object] = {PathState(IPV6.file): file("*filter\nCOMMIT\n"), UfwLoaded("6"): frozenset()}
    firewalls = with_ufw(LOADED_VRRP) | ipv6 | with_policies(RICH_VRRP)
    assert "ip6tables" not in script(OpenPorts(frozenset({VRRP})), facts([VRRP], firewalls))
    assert "after6" not in script(OpenPorts(frozenset({VRRP})), facts([VRRP], firewalls))
    opening = script(OpenPorts(frozenset({VRRP, api})), facts([VRRP], firewalls))
    assert "iptables-restore" not in opening
    assert f"-A {INPUT} -s 2001:2::11/128 -p tcp -m tcp --dport 6443 -j ACCEPT\nCOMMIT" in opening
    assert f"ip6tables -w -A ufw6-after-input -j {INPUT}" in opening
    assert """--add-rich-rule='rule family="ipv6" source address="2001:2::11/128" port""" in opening
    assert IPV6.unload in script(ClosePorts(frozenset({VRRP})), facts([VRRP, api], firewalls))


def test_firewalld_is_reloaded_only_if_a_policy_is_missing_or_edited() -> None:
    step = OpenPorts(frozenset({ETCD}))
    assert "firewall-cmd" not in script(step, facts([ETCD], with_policies(RICH_ETCD)))
    assert "--reload" not in script(step, facts([ETCD], with_policies(RICH_VRRP)))
    assert "--reload" in script(step, facts([ETCD], with_policies(RICH_ETCD, ports="80/tcp")))
    assert "--reload" in script(step, facts([ETCD], {POLICIES: {}}))
