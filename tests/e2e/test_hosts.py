"""Realistic hosts and networks: minimal, customized, and filtered. The tests share one cluster and run in order."""

from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed

SUBNET = IPv4Network("198.18.103.0/24")
VIP = SUBNET[100]
PREFLIGHT_FAILED = 5
CHECK_FAILED = 7

CUSTOMIZED = """\
set -e
mkdir -p /srv/kubelet /etc/kubernetes/manifests
mount --bind /var/lib/kubelet /srv/kubelet; umount /var/lib/kubelet; rmdir /var/lib/kubelet
ln -s /srv/kubelet /var/lib/kubelet
echo '127.0.0.1 mine' >>/etc/hosts; mv /etc/hosts /srv/hosts; ln -s ../srv/hosts /etc/hosts
echo net.ipv4.ip_forward=0 >/etc/sysctl.d/99-x.conf
echo '{apiVersion: v1, kind: Pod}' >/etc/kubernetes/manifests/agent.yaml
"""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(standard(name=f"{PREFIX}hosts", subnet=SUBNET, workers=1))
    assert set(made.on_all("command -v curl || echo none").values()) == {"none"}
    made.ssh("w1", CUSTOMIZED)
    return made


@contextmanager
def dropping(testbed: Testbed, hosts: list[str], match: str) -> Iterator[None]:
    """Drop matching incoming packets on the hosts, as a filtering network would."""
    rules = f"table ip filtered {{ chain input {{ type filter hook input priority -10; {match} drop; }}; }}"
    testbed.on_all(f"nft '{rules}'", hosts)
    try:
        yield
    finally:
        testbed.on_all("nft delete table ip filtered", hosts)


def require_lost_packets_found(testbed: Testbed) -> None:
    assert "receives no" not in testbed.run("preflight").expect(0).text
    with dropping(testbed, ["w1"], "udp dport 8472"), dropping(testbed, ["cp2"], "ip protocol 112"):
        found = testbed.run("preflight").expect(
            PREFLIGHT_FAILED,
            "w1: receives no VXLAN packets (UDP port 8472) from cp1, cp2, cp3",
            "cp2: receives no VRRP packets (IP protocol 112) from cp1, cp3",
        )
    assert found.text.count("receives no") == 2


def test_preflight_sends_vxlan_and_vrrp_packets(testbed: Testbed) -> None:
    require_lost_packets_found(testbed)


def test_preflight_names_a_conflicting_sysctl_file(testbed: Testbed) -> None:
    testbed.run("preflight").expect(0, "/etc/sysctl.d/99-x.conf sets net.ipv4.ip_forward = 0")


def test_no_node_starts_while_vrrp_is_filtered(testbed: Testbed) -> None:
    with dropping(testbed, testbed.control_planes, "ip protocol 112"):
        testbed.run("up").expect(CHECK_FAILED, f"cp1, cp2, cp3 all hold the VIP {VIP}", "mode: local", "address:")
    assert set(testbed.on_all("systemctl is-active kubelet || :").values()) == {"inactive"}


def test_no_node_starts_while_the_network_drops_the_vip(testbed: Testbed) -> None:
    with dropping(testbed, testbed.control_planes, f"iif != lo ip daddr {VIP}"):
        testbed.run("up").expect(
            CHECK_FAILED, f"w1 cannot connect to port 6443 of the VIP {VIP}", "mode: local", "address:"
        )
    assert set(testbed.on_all("systemctl is-active kubelet || :").values()) == {"inactive"}


def test_up_converges_with_links_and_a_static_pod(testbed: Testbed) -> None:
    testbed.run("up").expect(0, "is ready")
    testbed.require_converged()
    assert {"mine", "cp1"} <= set(testbed.ssh("w1", "test -L /etc/hosts && cat /etc/hosts").split())


def test_kubelet_can_delay_a_shutdown_on_a_host_that_had_no_dbus(testbed: Testbed) -> None:
    assert "kubelet" in testbed.ssh("w1", "systemd-inhibit --list")


def test_verify_follows_links(testbed: Testbed) -> None:
    testbed.run("verify", "--hosts-only").expect(0)


def test_our_sysctls_win_at_boot(testbed: Testbed) -> None:
    assert testbed.ssh("w1", "systemctl restart systemd-sysctl; sysctl -n net.ipv4.ip_forward") == "1"


def test_preflight_sends_packets_beside_flannel_and_keepalived(testbed: Testbed) -> None:
    require_lost_packets_found(testbed)


def test_reset_empties_a_linked_directory(testbed: Testbed) -> None:
    mount = "/srv/kubelet/pods/volume"
    testbed.ssh("w1", f"mkdir /srv/volume {mount}; touch /srv/volume/data; mount --bind /srv/volume {mount}")
    testbed.run("reset", "--yes").expect(0)
    assert (
        testbed.ssh("w1", "find /var/lib/kubelet/ /srv/volume -mindepth 1; ls /etc/sysctl.d | grep kboot || :")
        == "/srv/volume/data"
    )
