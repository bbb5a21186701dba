"""kube-router's iptables-restore, with the real iptables and nft, and packets in namespaces of its own."""

import json
import os
import shutil
import subprocess
import sys

import pytest

from kbootstrap.agent.policies.config import Config
from kbootstrap.components.agent import archive

pytestmark = pytest.mark.skipif(
    os.getuid() != 0 or not all(map(shutil.which, ("nft", "iptables"))), reason="needs root, nft and iptables"
)

OLD, NEW, NODE, LAN = "10.244.0.2", "10.244.0.3", "10.244.0.1", "198.18.0.1"
OLD6, NEW6 = "fd00:10:244::2", "fd00:10:244::3"
WATCH = ("sh", "-c", "echo >>watched; echo ADDED; exec sleep 60")

SETUP = """\
mount -t tmpfs tmpfs /run
for name in ipv4/ip_forward ipv6/conf/all/forwarding; do echo 1 >/proc/sys/net/$name; done
echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
ip link add cni0 up type bridge
ip address add 10.244.0.1/24 dev cni0; ip address add fd00:10:244::1/64 dev cni0 nodad
for pod in old:2 new:3; do
  name=${pod%:*}; ip netns add $name
  ip netns exec $name sh -c 'echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad'
  ip link add name to-$name up master cni0 type veth peer eth0 netns $name
  printf '%s\\n' 'link set eth0 up' "address add 10.244.0.${pod#*:}/24 dev eth0" 'route add default via 10.244.0.1' \\
    "address add fd00:10:244::${pod#*:}/64 dev eth0 nodad" | ip -netns $name -batch -
done
ip netns add lan; ip link add eth0 up type veth peer eth0 netns lan; ip address add 198.18.0.11/24 dev eth0
printf '%s\\n' 'link set eth0 up' 'address add 198.18.0.1/24 dev eth0' 'route add default via 198.18.0.11' |
  ip -netns lan -batch -
for family in iptables ip6tables; do for chain in INPUT FORWARD; do
  $family -N KUBE-ROUTER-$chain; $family -A $chain -j KUBE-ROUTER-$chain
done; done
"""

PROBES = """\
import ctypes, json, socket, sys
namespaces = {name: open(f"/run/netns/{name}") for name in ("old", "new", "lan")} | {"node": open("/proc/self/ns/net")}

def new_socket(place):
    ctypes.CDLL(None).setns(namespaces[place].fileno(), 0)
    return socket.socket(socket.AF_INET6)

servers = [new_socket(place) for place in namespaces]
for server in servers:
    server.bind(("::", 80)), server.listen()
for place, address in json.loads(sys.argv[1]):
    client = new_socket(place)
    client.settimeout(0.5)
    code = client.connect_ex((address if ":" in address else f"::ffff:{address}", 80))
    print({0: "open", 11: "dropped"}.get(code, code))
"""


def sync(*pods, policy=":KUBE-NWPLCY-ABC - [0:0]\n"):
    """The rules of kube-router 2.12 for pods that may do anything, with the ones that accept their packets."""
    jumps = (
        f'-A KUBE-ROUTER-{chain} -m comment --comment "a/b: jump" -s {pod} -j KUBE-POD-FW-A \n'
        for pod in pods
        for chain in ("INPUT", "FORWARD")
    )
    chains = ("ROUTER-INPUT", "ROUTER-FORWARD", "POD-FW-A", "NWPLCY-DEFAULT", "NWPLCY-TAIL")
    return f"""\
*filter
{"".join(f":KUBE-{chain} - [0:0]{os.linesep}" for chain in chains)}{policy}\
-A KUBE-POD-FW-A -j MARK --set-mark 0x20000/0x20000
-A KUBE-NWPLCY-TAIL -m mark --mark 0x20000/0x20000 -j ACCEPT
{"".join(jumps)}\
-A KUBE-ROUTER-INPUT -m comment --comment "rule to explicitly handle" -j KUBE-NWPLCY-TAIL \n\
-A KUBE-ROUTER-INPUT -m comment --comment "rule to explicitly ACCEPT" -m mark --mark 0x20000/0x20000 -j ACCEPT \n\
COMMIT
"""


@pytest.fixture
def node(tmp_path):
    """Return a function that runs syncs, each of IPv4 unless it has an IPv6 address, and then makes connections."""
    config = Config("cni0", ["10.244.0.0/16", "fd00:10:244::/56"], "/run", str(tmp_path / "no-policies"), WATCH, 1)
    (tmp_path / "config").write_text(json.dumps({"config": config._asdict()}))
    (tmp_path / "agent.pyz").write_bytes(archive("policies"))
    job = f"{os.environ.get('AGENT_PYTHON', sys.executable)} agent.pyz policies config"

    def run(syncs, probes, before="", after=""):
        restores = (
            f"{job} ip{'6' * ('::' in rules)}tables-restore --noflush <<'END' ||:\n{rules}END\n" for rules in syncs
        )
        script = f'{SETUP}{before}\n{"".join(restores)}{after}\nexec {sys.executable} -c "$0" "$1"'
        command = ("unshare", "--net", "--mount", "sh", "-euc", script, PROBES, json.dumps(probes))
        return subprocess.run(command, cwd=tmp_path, text=True, stdout=subprocess.PIPE, check=True).stdout.split()

    return run


def test_a_pod_without_rules_is_held_in_both_directions_but_for_its_node(node):
    held = [("new", LAN), ("new", NODE), ("new", OLD), ("old", NEW), ("lan", NEW), ("new", OLD6), ("old", NEW6)]
    free = [("old", LAN), ("old", NODE), ("lan", OLD), ("node", NEW), ("node", NEW6), ("node", OLD6)]
    assert node([sync(OLD), sync(OLD6)], held + free) == ["dropped"] * len(held) + ["open"] * len(free)


def test_the_next_sync_admits_new_pods_and_holds_those_that_are_gone(node):
    assert node([sync(OLD), sync(NEW)], [("new", LAN), ("old", LAN)]) == ["open", "dropped"]


def test_rules_that_the_kernel_refuses_admit_nobody(node):
    broken = sync(OLD, NEW).replace("MARK", "NO-SUCH-TARGET")
    assert node([sync(OLD), broken], [("new", LAN), ("old", LAN)]) == ["dropped", "open"]


def test_without_a_policy_no_packet_passes_a_rule(node, tmp_path):
    last = sync(OLD, policy=":KUBE-NWPLCY-ABC - [0:0]\n-X KUBE-NWPLCY-ABC\n")
    left = "{ nft list tables; iptables -S; } | grep -c -e kbootstrap -e '-A KUBE-ROUTER' ||:"
    assert node([sync(OLD), sync(OLD6), last], [("new", LAN), ("new", OLD6)], after=left) == ["0", "open", "open"]
    assert (tmp_path / "no-policies").exists()
    assert node([sync(OLD)], [("new", LAN)]) == ["dropped"]
    assert not (tmp_path / "no-policies").exists()
    assert (tmp_path / "watched").read_text() == "\n", "only the sync without a policy has waited for one"


def test_the_hosts_firewall_still_decides(node):
    firewall = "iptables -A INPUT -p tcp --dport 80 -j DROP"
    assert node([sync(OLD)], [("old", NODE)], firewall) == ["dropped"]
    unedited = f"iptables-restore --noflush <<'END'\n{sync(OLD)}END"
    assert node([], [("old", NODE)], firewall, unedited) == ["open"]
