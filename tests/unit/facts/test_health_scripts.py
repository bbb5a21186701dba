"""The scripts that read crash loops and detached pods, in the local shell with stubs for the host's tools."""

import json

import pytest

from kbootstrap.facts.network import pod_network
from kbootstrap.facts.network.pod_network import DetachedPod, DetachedPods, Detachment, Flannel
from kbootstrap.facts.system.restarts import LastError, RecentRestarts
from tests.support.local_host import shell

JOURNAL = """\
date() { echo 1000.5; }
journalctl() {
  case $* in
    *MESSAGE_ID*) for at in 991 993 995 997 999; do
      echo "$at.5 cp3 systemd[1]: etcd.service: Scheduled restart job, restart counter is at 3."; done ;;
    *--since*--lines*) echo 'panic: the oldest error' ;;  # before systemd 255, --lines counts from --since
    *) printf '%s\\n' 'panic: the oldest error' 'started' 'panic: failed to open database' 'goroutine 1:' ;;
  esac
}
"""


def test_a_crash_loop_is_reported_with_its_latest_error():
    fact = RecentRestarts(("etcd.service", "kubelet.service"))
    [(unit, restarts)] = fact.value(shell(JOURNAL + fact.command).stdout).items()
    assert (unit, restarts.ages, restarts.looping) == ("etcd.service", (9, 7, 5, 3, 1), True)
    assert restarts.error == restarts.complaint == "panic: failed to open database"


def test_a_running_unit_is_reported_with_its_latest_error():
    fact = LastError("etcd.service")
    assert fact.value(shell(JOURNAL + fact.command).stdout) == "panic: failed to open database"


def test_a_vxlan_route_needs_its_neighbor_and_fdb_entries(tmp_path):
    tools = """\
bridge() { echo 'aa:01 dst 198.18.0.12 self permanent'; }
ip() { case $2 in
  neigh) printf '10.244.%s.0 lladdr aa:0%s PERMANENT\\n' 1 1 2 2 ;;
  route) printf '10.244.%s.0/24 via 10.244.%s.0 dev flannel.1 onlink\\n' 1 1 2 2 3 3
    echo '10.244.4.0/24 via 198.18.0.14 dev eth0' ;;
esac; }
"""
    (tmp_path / "subnet.env").write_text("FLANNEL_SUBNET=10.244.0.1/24\n")
    fact = Flannel(tmp_path / "subnet.env", "flannel.1", "flannel-v6.1")
    state = fact.value(shell(tools + fact.command).stdout)
    assert (str(state.subnet), state.routes) == ("10.244.0.0/24", {"10.244.1.0/24", "10.244.4.0/24"})


def test_ipv6_routes_have_their_own_vxlan_interface(tmp_path):
    tools = """\
bridge() { [ $4 = flannel.1 ] || echo 'aa:01 dst 2001:db8::12 self permanent'; }
ip() { case $1$2 in
  -6neigh) printf 'fd00:%s:: lladdr aa:0%s PERMANENT\\n' 1 1 2 2 ;;
  -6route) printf 'fd00:%s::/64 via fd00:%s:: dev flannel-v6.1 metric 1024 onlink\\n' 1 1 2 2 3 3 ;;
esac; }
"""
    (tmp_path / "subnet.env").write_text("FLANNEL_SUBNET=10.244.0.1/24\nFLANNEL_IPV6_SUBNET=fd00::1/64\n")
    fact = Flannel(tmp_path / "subnet.env", "flannel.1", "flannel-v6.1")
    assert fact.value(shell(tools + fact.command).stdout).routes == {"fd00:1::/64"}


@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ({}, None),
        ({"gateway": "10.244.7.1"}, Detachment.ADDRESS),
        ({"veth": "veth99"}, Detachment.LINK),
        ({"host_port": 8080}, Detachment.HOST_PORT),
        ({"host_port": 8080, "sandbox": "mapped"}, None),
        ({"veth": "veth99", "netns": "before-the-boot"}, None),
    ],
)
def test_detached_pods(tmp_path, monkeypatch, changed, reason):
    pod = {"sandbox": "ab12", "netns": "cni-1", "veth": "veth01", "gateway": "10.244.0.1", "host_port": 0} | changed
    cached = {
        "containerId": pod["sandbox"],
        "netns": f"/var/run/netns/{pod['netns']}",
        "cniArgs": [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", "web"]],
        "capabilityArgs": {"portMappings": [{"HostPort": pod["host_port"]}]},
        "result": {"interfaces": [{"name": "cni0"}, {"name": pod["veth"]}], "ips": [{"gateway": pod["gateway"]}]},
    }
    (tmp_path / "cbr0-x-eth0").write_text(json.dumps(cached, separators=(",", ":")))
    (tmp_path / "subnet.env").write_text("FLANNEL_SUBNET=10.244.0.1/24\n")
    monkeypatch.setattr(pod_network, "CNI_RESULTS", tmp_path)
    tools = """\
ls() { case $1 in /run/netns) echo cni-1 ;; *) echo veth01 ;; esac; }
iptables() { echo '-A CNI-HOSTPORT-DNAT -m comment --comment "dnat id: mapped"'; }
nft() { :; }
sleep() { :; }
"""
    fact = DetachedPods("cbr0", "cni0", tmp_path / "subnet.env")
    expected = (DetachedPod("ab12", "shop/web", reason),) if reason else ()
    assert fact.value(shell(tools + fact.command).stdout) == expected
