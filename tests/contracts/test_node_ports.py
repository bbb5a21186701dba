"""The filter of a node's NodePorts, with real nft and packets in network namespaces of its own."""

import json
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.components.node import node_ports
from kbootstrap.model.load import load_inventory

pytestmark = pytest.mark.skipif(os.getuid() != 0 or not shutil.which("nft"), reason="needs root and nft")

INVENTORY = """\
apiVersion: kbootstrap/v1
cluster: {name: edge, kubernetes: 1.36.8, endpoint: {mode: external, vip: 198.18.0.100}}
hosts:
  cp1: {address: [198.18.0.11, "2001:2::11"], roles: [control-plane, worker]}
  w1: {address: [198.18.0.21, "2001:2::21"], roles: [worker]}
  lb1: {address: 198.18.0.91, roles: [load-balancer]}
network: {pods: [10.244.0.0/16, "fd00:10:244::/56"], services: [10.96.0.0/16, "fd00:10:96::/112"]}
addons: {traefik: {}}
applications:
  shop: {protocol: http, server_names: [shop.example.com], ingress: traefik}
  db: {protocol: tcp, port: 5432, node_port: 30432}
"""

# `lan` has the addresses of all other machines. The table `services` stands in for kube-proxy, and the table
# `firewall` for one that accepts everything as early as it can.
SETUP = """\
mount -t tmpfs tmpfs /run
echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
ip netns add lan; ip netns add pod
ip -batch - <<END
link set lo up
link add eth0 up type veth peer eth0 netns lan
link add cni0 up type veth peer eth0 netns pod
address add 198.18.0.11/24 dev eth0
address add 2001:2::11/64 dev eth0 nodad
address add 10.244.0.1/24 dev cni0
address add fd00:10:244::1/64 dev cni0 nodad
address add 10.96.0.50/32 dev lo
route add default via 198.18.0.99
END
for name in lan pod; do ip netns exec $name sh -c "echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_dad"; done
ip -netns pod -batch - <<END
link set eth0 up
address add 10.244.0.2/24 dev eth0
address add 10.244.0.3/24 dev eth0
address add fd00:10:244::2/64 dev eth0 nodad
route add default via 10.244.0.1
route add ::/0 via fd00:10:244::1
END
{ echo link set eth0 up
  for last in 21 91 92 99; do echo address add 198.18.0.$last/24 dev eth0; done
  echo address add 2001:2::99/64 dev eth0 nodad
  echo route add default via 198.18.0.11; echo route add ::/0 via 2001:2::11
} | ip -netns lan -batch -
nft --file - <<END
table inet firewall { chain early { type filter hook prerouting priority raw; accept; }; }
table inet services {
  chain translate {
    ip daddr 10.96.0.80 tcp dport 80 dnat ip to 10.244.0.2:8000
    ip daddr 10.96.0.81 tcp dport 80 dnat ip to 10.244.0.2:80
    meta nfproto ipv4 fib daddr type local tcp dport 30000-32767 dnat ip to 10.244.0.2:8000
    meta nfproto ipv6 fib daddr type local tcp dport 30000-32767 dnat ip6 to [fd00:10:244::2]:8000
  }
  chain prerouting { type nat hook prerouting priority dstnat; jump translate; }
  chain output { type nat hook output priority -100; jump translate; }
  chain postrouting { type nat hook postrouting priority srcnat; ct status dnat masquerade; }
}
END
exec "$@"
"""

PROBES = """\
import ctypes, json, socket, subprocess, sys
scripts, probes = json.loads(sys.argv[1]), json.loads(sys.argv[2])
namespaces = {"node": open("/proc/self/ns/net"), **{name: open(f"/run/netns/{name}") for name in ("lan", "pod")}}

def enter(place):
    ctypes.CDLL(None).setns(namespaces[place].fileno(), 0)

def listen(place, port):
    enter(place)
    return socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)

def outcome(place, source, address, port):
    enter(place)
    try:
        socket.create_connection((address, port), 1.5, (source, 0)).close()
    except OSError as error:
        return "refused" if isinstance(error, ConnectionRefusedError) else "dropped"
    return "accepted"

servers = [listen("pod", 80), listen("pod", 8000), listen("lan", 30432)]
outcomes = []
for script in scripts:
    enter("node")
    subprocess.run(["sh", "-euc", script], check=True)
    outcomes.append([outcome(*probe) for probe in probes])
print(json.dumps(outcomes))
"""

NODE, OTHER_NODE, BALANCER, NEW_BALANCER, NEIGHBOR = (f"198.18.0.{last}" for last in (11, 21, 91, 92, 99))
POD = "10.244.0.3"
FROM_NEW_BALANCER = ("lan", NEW_BALANCER, NODE, 30432)
EXPECTED = {
    **{("lan", BALANCER, NODE, port): "accepted" for port in (30008, 30043, 30432)},
    **{("lan", NEIGHBOR, NODE, port): "refused" for port in (30008, 30043, 30432)},
    ("lan", "2001:2::99", "2001:2::11", 30008): "refused",
    ("lan", NEIGHBOR, "10.244.0.1", 30008): "refused",
    ("lan", OTHER_NODE, NODE, 30008): "refused",
    FROM_NEW_BALANCER: "refused",
    ("pod", POD, NODE, 30008): "refused",
    ("node", NODE, NODE, 30008): "accepted",
    ("lan", NEIGHBOR, NODE, 30999): "accepted",
    ("pod", POD, NEIGHBOR, 30432): "accepted",
    ("pod", POD, "10.96.0.50", 30432): "accepted",
    ("pod", POD, "10.96.0.80", 80): "accepted",
    ("node", NODE, "10.96.0.80", 80): "accepted",
    ("lan", OTHER_NODE, "10.244.0.2", 8000): "accepted",
    ("lan", NEIGHBOR, "10.96.0.81", 80): "accepted",
    ("lan", NEIGHBOR, "10.96.0.80", 80): "dropped",
    ("lan", NEIGHBOR, "10.244.0.2", 8000): "dropped",
    ("lan", "2001:2::99", "fd00:10:244::2", 8000): "dropped",
}


def test_only_the_load_balancers_and_the_node_reach_the_applications(tmp_path: Path) -> None:
    (tmp_path / "inventory.yml").write_text(INVENTORY)
    cluster, rules = load_inventory(tmp_path / "inventory.yml", local=False), tmp_path / "rules"
    rules.write_bytes(node_ports.rules(cluster))
    admit = node_ports.admit(replace(cluster.host("lb1"), address=IPv4Address(NEW_BALANCER)))
    in_force = node_ports.IN_FORCE.command
    scripts = [
        f"if {in_force}; then exit 1; fi",
        f"nft --file {rules}; nft --file {rules}; {in_force}",
        f"{admit.unless} || {{ {admit.script}; }}; nft --file {rules}".replace(str(node_ports.RULES), str(rules)),
    ]
    probing = [sys.executable, "-c", PROBES, json.dumps(scripts), json.dumps([*EXPECTED])]
    command = ["unshare", "--net", "--mount", "sh", "-euc", SETUP, "-", *probing]
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert result.returncode == 0, result.stderr
    before, after, admitted = (dict(zip(EXPECTED, outcomes, strict=True)) for outcomes in json.loads(result.stdout))
    assert before == dict.fromkeys(EXPECTED, "accepted")
    assert after == EXPECTED
    assert admitted == EXPECTED | {FROM_NEW_BALANCER: "accepted"}
