"""Default-deny firewalls with `host: {firewall: manage}`: ufw, firewalld 1 (as in EL 9) and firewalld 2 (EL 10).

The cluster is dual-stack.
"""

import json
import re
import socket
from ipaddress import IPv4Address, IPv4Network

import pytest

from kbootstrap.facts.network.reachability import PeerPort, PeerPorts
from kbootstrap.lab.spec import Options, standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.171.0/24")
UFW, FIREWALLD = ["cp1", "w1"], ["cp2", "cp3"]
MEMBERS = ["cp1", "cp2", "cp3"]
MANAGE = {"host": {"firewall": "manage"}}
WITHOUT_W1 = {**MANAGE, "hosts": {"w1": None}}
USERS_PORT, UNDECLARED_PORT = 8080, 8081
REFUSED = 5

RULES = """\
cat /etc/ufw/*.rules; ls /etc/firewalld/policies
if systemctl is-active --quiet firewalld; then
  firewall-cmd --list-all-zones; firewall-cmd --get-active-policies
  nft list table inet firewalld | grep -E 'saddr|dport' | sort
else iptables -S | sort; ip6tables -S | sort; fi"""
"""Prints the saved and the loaded rules."""

ONLY_FIREWALLS = """\
name: firewalls
phases: [{phase: open, components: [firewall]}, {phase: close, components: [firewall-cleanup]}]
"""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    """Hosts that accept only SSH and one port of the user's. cp3 drops packets, and cp2 rejects them."""
    options = Options(packages=("ufw", "firewalld"), dual_stack=True)
    spec = standard(name=f"{PREFIX}fw", subnet=SUBNET, options=options, workers=1, release=["cp3=trixie"])
    made = testbeds(spec, {"hosts": {name: {"roles": ["control-plane", "worker"]} for name in MEMBERS}})
    made.on_all(
        f"set -e; systemctl disable --now firewalld; ufw allow 22/tcp; ufw allow {USERS_PORT}/tcp; ufw --force enable",
        UFW,
    )
    made.on_all(
        f"""set -e; systemctl start firewalld; firewall-cmd --permanent --add-port={USERS_PORT}/tcp
        [ "$(hostname)" != cp3 ] || firewall-cmd --permanent --set-target=DROP
        [ "$(hostname)" != cp3 ] || firewall-cmd --permanent --zone=trusted \
            --add-source=10.244.0.0/16 --add-source=fd00:10:244::/48
        firewall-cmd --reload""",
        FIREWALLD,
    )
    (made.directory / "firewalls.yml").write_text(ONLY_FIREWALLS)
    return made


@pytest.fixture(scope="module")
def users_rules(testbed: Testbed) -> dict[str, str]:
    return testbed.on_all(RULES)


def reached(testbed: Testbed, source: str, ports: list[int], hosts: list[str] = MEMBERS) -> set[tuple[str, int]]:
    """Return the hosts and ports that the firewalls let `source` reach, listening or not, in both IP families."""
    peers = {
        PeerPort(testbed.spec.hosts[name].address, port): name for name in hosts if name != source for port in ports
    }
    fact = PeerPorts(tuple(peers))
    states = fact.value(testbed.ssh(source, fact.command).encode())
    found = {(peers[peer], peer.port) for peer, state in states.items() if state != "blocked"}
    probes = "".join(
        f"{{ timeout 2 bash -c '</dev/tcp/{ipv6(testbed, peer.address)}/{peer.port} && echo open' 2>&1 |"
        f" grep -qE 'open|refused' && echo {name} {peer.port}; }} &\n"
        for peer, name in peers.items()
    )
    over_ipv6 = map(str.split, testbed.ssh(source, f"{probes}wait").splitlines())
    assert {(name, int(port)) for name, port in over_ipv6} == found
    return found


def ipv6(testbed: Testbed, address: IPv4Address | None) -> str:
    found = testbed.spec.ipv6(address) if address else None
    assert found is not None
    return str(found.ip)


def require_only_members(testbed: Testbed) -> None:
    """Assert that the members reach each other's declared ports, and that w1 reaches only the user's."""
    declared = [2379, 2380, 6443, 10250]
    probed = [*declared, USERS_PORT, UNDECLARED_PORT]
    assert reached(testbed, "w1", probed) == {(name, USERS_PORT) for name in MEMBERS}
    for source in ("cp1", "cp2"):
        wanted = {(name, port) for name in MEMBERS if name != source for port in (*declared, USERS_PORT)}
        assert reached(testbed, source, probed) == wanted


def apply_rules(testbed: Testbed, *options: str) -> None:
    testbed.run("playbook", "run", "firewalls.yml", *options).expect()


def hints(testbed: Testbed) -> dict[str, str]:
    """Return the command that `preflight` suggests for each host's firewall."""
    hosts = json.loads(testbed.run("preflight", "--json").expect(REFUSED).out)["hosts"]
    found = (
        (host["host"], re.search("on the host: (for from .*)", one["hint"]))
        for host in hosts
        for one in host["findings"]
    )
    return {name: match[1] for name, match in found if match}


def test_cluster_comes_up(testbed: Testbed, users_rules: dict[str, str]) -> None:
    testbed.write(WITHOUT_W1)
    testbed.run("up").expect(0, "is ready")
    require_only_members(testbed)
    for vip in (str(testbed.spec.vip), ipv6(testbed, testbed.spec.vip)):
        with pytest.raises(OSError, match=r"timed out|No route|denied"):
            socket.create_connection((vip, 6443), 1)


def test_cluster_survives_reloads(testbed: Testbed) -> None:
    testbed.on_all("ufw reload", UFW)
    testbed.on_all("firewall-cmd --reload", FIREWALLD)
    assert testbed.plan() == {}
    testbed.run("up").expect(0, "is ready")
    testbed.run("verify").expect()


def test_cluster_admits_a_host_that_joins_with_a_limit(testbed: Testbed) -> None:
    testbed.write(MANAGE)
    testbed.run("up", "--limit", "w1").expect()
    wait_until(lambda: "w1" in testbed.ready_nodes(), seconds=60, what="w1 is Ready")
    assert reached(testbed, "w1", [2379, 6443]) == {(name, 6443) for name in MEMBERS}


def test_cluster_closes_ports_to_a_removed_host_and_admits_clients(
    testbed: Testbed, users_rules: dict[str, str]
) -> None:
    client = testbed.spec.control_machine
    testbed.change({"host": {"firewall_clients": [f"{client}/32", ipv6(testbed, client)]}})
    testbed.run("node", "remove", "w1", "--yes", "--no-verify").expect()
    require_only_members(testbed)
    assert testbed.ssh("w1", RULES) == users_rules["w1"]
    for vip in (str(testbed.spec.vip), ipv6(testbed, testbed.spec.vip)):
        socket.create_connection((vip, 6443), 5).close()


def test_cluster_reset_leaves_the_users_rules(testbed: Testbed, users_rules: dict[str, str]) -> None:
    testbed.run("reset", "--yes").expect()
    assert testbed.on_all(RULES) == users_rules


def test_rules_wait_for_unsaved_settings(testbed: Testbed, users_rules: dict[str, str]) -> None:
    testbed.write(WITHOUT_W1)
    testbed.on_all("firewall-cmd --add-port=9999/tcp", FIREWALLD)
    testbed.run("up").expect(
        REFUSED, "cp2: firewalld must be reloaded once", "cp3: firewalld must", "differ in: public"
    )
    testbed.on_all("firewall-cmd --remove-port=9999/tcp", FIREWALLD)
    testbed.run("preflight").expect(0, "firewall_clients: [198.18.171.1/32]")
    assert testbed.on_all(RULES) == users_rules


def test_rules_are_repaired_and_survive_a_reboot(testbed: Testbed) -> None:
    testbed.write(WITHOUT_W1)
    in_both = "set -e; for run in iptables ip6tables; do $run {}; $run {}; done"
    testbed.on_all(in_both.format("-N CNI-TEST", "-A CNI-TEST -j RETURN"), FIREWALLD)
    apply_rules(testbed)
    testbed.on_all(in_both.format("-D CNI-TEST -j RETURN", "-X CNI-TEST"), FIREWALLD)  # our reload has kept it
    testbed.ssh("cp1", "iptables -D kbootstrap-input 1; iptables -I kbootstrap-input -p tcp --dport 2379 -j DROP")
    testbed.ssh("cp1", "ip6tables -F kbootstrap-input")
    testbed.ssh(
        "cp2", """firewall-cmd --policy=kbootstrap-input --add-rich-rule='rule port port=8081 protocol=tcp accept'"""
    )
    testbed.ssh("cp3", "rm /etc/firewalld/policies/kbootstrap-input.xml && firewall-cmd --reload")
    testbed.run("playbook", "run", "firewalls.yml", "--dry-run").expect(CHANGES, "restore kbootstrap's firewall rules")
    apply_rules(testbed)
    require_only_members(testbed)
    for name in ("cp1", "cp2"):
        with testbed.without_power(name):
            pass
    wait_until(
        lambda: testbed.ssh("cp2", "firewall-cmd --state", check=False) == "running", seconds=60, what="firewalld"
    )
    testbed.run("playbook", "run", "firewalls.yml", "--dry-run").expect()
    testbed.run("preflight").expect()


def test_rules_vanish_with_the_key_once_the_hints_are_followed(testbed: Testbed) -> None:
    testbed.write({"hosts": {"w1": None}})
    commands = hints(testbed)
    assert sorted(commands) == MEMBERS
    for name, command in commands.items():
        testbed.ssh(name, f"set -e; {command}")
    apply_rules(testbed)
    assert [name for name, rules in testbed.on_all(RULES).items() if "kbootstrap" in rules] == []
    testbed.run("preflight").expect()
