"""The isolation of a node, with real nft and packets in network, mount and cgroup namespaces of its own."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kbootstrap.components.node import isolation
from kbootstrap.components.shell.scripts import install_script
from kbootstrap.model.load import load_inventory

CGROUPS = next((path for path in map(Path, ("/sys/fs/cgroup/unified", "/sys/fs/cgroup")) if path.is_dir()), Path())

pytestmark = pytest.mark.skipif(
    os.getuid() != 0 or not shutil.which("nft") or not (CGROUPS / "cgroup.controllers").exists(),
    reason="needs root, nft and cgroup v2",
)

INVENTORY = """\
apiVersion: kbootstrap/v1
cluster: {name: copy, kubernetes: 1.36.8, endpoint: {address: 198.18.0.200, port: 8080}}
hosts:
  cp1: {address: [198.18.0.11, "2001:2::11"], roles: [control-plane, worker]}
  w1: {address: [198.18.0.21, "2001:2::21"], roles: [worker]}
network: {pods: [10.244.0.0/16, "fd00:10:244::/56"], services: [10.96.0.0/12, "fd00:10:96::/112"]}
dns: {stub_zones: {corp.example: "198.18.0.54:5353"}}
"""

# `lan` has all other addresses of the network. w1's pods are in 10.244.1.0/24, the original's in 10.244.2.0/24.
SETUP = """\
echo $$ >"$1/cgroup.procs"; shift
exec unshare --net --mount --cgroup --pid --fork --kill-child --mount-proc sh -euc '
mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /sys/fs/cgroup; mount -t cgroup2 cgroup2 /sys/fs/cgroup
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
route add 10.244.1.0/24 via 198.18.0.21
route add 10.244.2.0/24 via 198.18.0.99
END
for name in lan pod; do ip netns exec $name sh -c "echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_dad"; done
ip -netns pod -batch - <<END
link set eth0 up
address add 10.244.0.2/24 dev eth0
address add fd00:10:244::2/64 dev eth0 nodad
route add default via 10.244.0.1
route add ::/0 via fd00:10:244::1
END
{ echo link set eth0 up
  for last in 21 53 54 99 200; do echo address add 198.18.0.$last/24 dev eth0; done
  for last in 21 99; do echo address add 2001:2::$last/64 dev eth0 nodad; done
  for pod in 1 2; do echo address add 10.244.$pod.2/32 dev eth0; done
  echo route add 10.244.0.0/24 via 198.18.0.11; echo route add fd00:10:244::/64 via 2001:2::11
} | ip -netns lan -batch -
nft "table ip services { chain c { type nat hook prerouting priority dstnat; ip daddr 10.96.0.99 dnat 198.18.0.99; }; }"
exec "$@"' - "$@"
"""

PROBES = """\
import ctypes, json, socket, struct, subprocess, sys
script, probes = sys.argv[1], json.loads(sys.argv[2])
namespaces = {"node": open("/proc/self/ns/net"), **{name: open(f"/run/netns/{name}") for name in ("lan", "pod")}}

def new_socket(place, *arguments):
    ctypes.CDLL(None).setns(namespaces.get(place, namespaces["node"]).fileno(), 0)
    with open(f"/sys/fs/cgroup/{'kubepods.slice/pod' if place == 'host-network' else ''}/cgroup.procs", "w") as file:
        file.write("0")
    made = socket.socket(*arguments)
    made.settimeout(5)
    return made

def listen(place, port, kind=socket.SOCK_STREAM):
    server = new_socket(place, socket.AF_INET6, kind)
    server.bind(("::", port))
    kind == socket.SOCK_DGRAM or server.listen()
    return server

def arrives(server, wanted):
    server.settimeout(0.3)
    try:
        while wanted not in server.recv(2000):
            pass
    except TimeoutError:
        return False
    return True

def succeeds(place, kind, address, port):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        if kind == "tcp":
            return not new_socket(place, family).connect((address, port))
        if kind == "udp":
            new_socket(place, family, socket.SOCK_DGRAM).sendto(address.encode(), (address, port))
            return arrives(tunnel, address.encode())
        sender = new_socket(place, socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x806))
        sender.bind(("eth0", 0x806))
        mac, ip = bytes.fromhex("020000000001"), socket.inet_aton(address)
        reply = struct.pack("!HHBBH", 1, 0x800, 6, 4, 2) + mac + ip + b"\\xff" * 6 + ip
        sender.send(b"\\xff" * 6 + mac + b"\\x08\\x06" + reply)
        return arrives(link, reply)
    except OSError:
        return False

servers = [listen("lan", port) for port in (53, 5353, 5432, 8080, 10250)] + [listen(place, 80) for place in namespaces]
tunnel = listen("lan", 8472, socket.SOCK_DGRAM)
link = new_socket("lan", socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
new_socket("node")
subprocess.run(["mkdir", "-p", "/sys/fs/cgroup/kubepods.slice/pod"], check=True)
before = [succeeds(*probe) for probe in probes]
new_socket("node")
subprocess.run(["sh", "-euc", f"{script}; {script}; ip neighbour flush dev eth0"], check=True)
print(json.dumps([before, [succeeds(*probe) for probe in probes]]))
"""

ALLOWED = [
    *(
        (place, "tcp", address, port)
        for place in ("pod", "host-network")
        for address, port in (
            ("198.18.0.11", 80),
            ("198.18.0.21", 80),
            ("2001:2::21", 80),
            ("10.244.1.2", 80),
            ("198.18.0.53", 53),
            ("198.18.0.54", 5353),
            ("198.18.0.200", 8080),
        )
    ),
    ("host-network", "tcp", "10.244.0.2", 80),
    ("lan", "tcp", "10.244.0.2", 80),
    ("node", "tcp", "198.18.0.99", 5432),
    ("node", "tcp", "198.18.0.21", 10250),
    ("node", "tcp", "10.244.0.2", 80),
    ("node", "tcp", "10.244.1.2", 80),
    ("node", "udp", "198.18.0.21", 8472),
    ("node", "arp", "198.18.0.11", 0),
]
BLOCKED = [
    *(
        (place, "tcp", address, port)
        for place in ("pod", "host-network")
        for address, port in (
            ("198.18.0.99", 5432),
            ("2001:2::99", 5432),
            ("10.244.2.2", 80),
            ("198.18.0.99", 53),
            ("198.18.0.53", 5432),
            ("198.18.0.200", 80),
        )
    ),
    ("pod", "tcp", "10.96.0.99", 5432),
    ("node", "tcp", "198.18.0.99", 10250),
    ("node", "tcp", "2001:2::99", 10250),
    ("node", "tcp", "10.244.2.2", 80),
    ("node", "udp", "198.18.0.99", 8472),
    ("host-network", "arp", "198.18.0.240", 0),
]


def test_pods_reach_only_their_own_cluster(tmp_path: Path) -> None:
    (tmp_path / "inventory.yml").write_text(INVENTORY)
    cluster = load_inventory(tmp_path / "inventory.yml", local=False)
    (tmp_path / "rules").write_bytes(isolation.rules(cluster, ["127.0.0.53", "198.18.0.53", "fe80::1%eth0"]))
    variables = isolation.script_variables(cluster, cluster.host("cp1")) | {"announces": "yes"}
    script = tmp_path / isolation.SCRIPT.name
    for file in install_script(script, **variables | {"rules": tmp_path / "rules"}):
        Path(file.path).write_bytes(file.content)
    (tmp_path / "systemctl").write_text("#!/bin/sh\n")
    for program in (script, tmp_path / "systemctl"):
        program.chmod(0o755)
    (cgroup := CGROUPS / f"kbootstrap-test-{os.getpid()}").mkdir()
    probes, environment = [*ALLOWED, *BLOCKED], os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    try:
        command = ["sh", "-euc", SETUP, "-", cgroup, sys.executable, "-c", PROBES, script, json.dumps(probes)]
        result = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=120, check=False)
    finally:
        subprocess.run(["find", cgroup, "-depth", "-type", "d", "-delete"], check=True)
    assert result.returncode == 0, result.stderr
    before, after = (
        [probe for probe, succeeded in zip(probes, results, strict=True) if succeeded]
        for results in json.loads(result.stdout)
    )
    assert before == probes
    assert after == ALLOWED
