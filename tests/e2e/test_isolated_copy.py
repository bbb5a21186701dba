"""A copy beside its running original: its pods reach nothing outside from their first packet, until that is lifted."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import IPv4Network

import pyrage
import pytest

from kbootstrap.components.etcd.backup import DIRECTORY
from kbootstrap.components.node.isolation import LIFT, TABLE
from kbootstrap.lab.spec import HostSpec, LabSpec
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.213.0/24")
BOTH = ("control-plane", "worker")
HOSTS = {
    "cp1": HostSpec(address=SUBNET[11], roles=BOTH),
    "copy": HostSpec(address=SUBNET[12], roles=BOTH),
    "w1": HostSpec(address=SUBNET[21], roles=("worker",)),
}
KEY = pyrage.x25519.Identity.generate()
KINDS = {"pod": False, "host-network": True}

# CoreDNS's image is on every node. Its plugin `loop` sends a query to the upstream server as soon as it starts.
CALLER = """\
---
apiVersion: v1
kind: ConfigMap
metadata: {{name: {name}}}
data: {{Corefile: ".:1053 {{\\n  loop\\n  forward . {server}\\n}}\\n"}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      hostNetwork: {host_network}
      terminationGracePeriodSeconds: 1
      containers:
        - name: caller
          image: {image}
          args: [-conf, /etc/coredns/Corefile]
          volumeMounts: [{{name: corefile, mountPath: /etc/coredns}}]
      volumes: [{{name: corefile, configMap: {{name: {name}}}}}]
"""


@dataclass
class World:
    """Two clusters, and a server outside of them for each kind of pod."""

    original: Testbed
    copy: Testbed
    servers: dict[str, socket.socket]
    seen: set[tuple[str, str]]

    def callers(self) -> set[tuple[str, str]]:
        """Return each host and kind of pod whose packets have arrived so far."""
        names = {str(host.address): name for name, host in HOSTS.items()}
        for kind, server in self.servers.items():
            with suppress(BlockingIOError):
                while source := server.recvfrom(512)[1][0]:
                    self.seen.add((names.get(source, source), kind))
        return self.seen

    def with_hosts(self, *names: str) -> None:
        """Write the copy's inventory, in which the host `copy` has the name of the original's."""
        hosts = {"cp1" if name == "copy" else name: HOSTS[name] for name in names}
        replace(self.copy, spec=self.copy.spec.model_copy(update={"hosts": hosts})).write({})

    def require_refused(self, host: str) -> None:
        """Wait until the host has refused packets, and assert that only the original's have arrived."""
        counters = f"nft list chain inet {TABLE} refuse"
        wait_until(lambda: "packets 0 " not in self.copy.ssh(host, counters).splitlines()[3], seconds=90, what="a call")
        for kind in KINDS:
            self.copy.ssh("copy", f"kubectl rollout status daemonset/{kind} --timeout=90s", timeout=100)
        assert self.callers() == of("cp1")


def of(*hosts: str) -> set[tuple[str, str]]:
    return {(host, kind) for host in hosts for kind in KINDS}


@pytest.fixture(scope="module")
def world(testbeds: TestbedFactory) -> Iterator[World]:
    spec = LabSpec(name=f"{PREFIX}copy", subnet=SUBNET, hosts=HOSTS)
    lab = testbeds(spec, {"backup": {"recipients": [str(KEY.to_public())]}})
    original = replace(lab, spec=spec.model_copy(update={"hosts": {"cp1": HOSTS["cp1"]}}))
    (directory := lab.directory / "copy").mkdir()
    (directory / "backup.key").write_text(f"{KEY}\n")
    copy = replace(
        lab, directory=directory, settings={**lab.settings, "cluster": {"endpoint": {"vip": str(SUBNET[110])}}}
    )
    original.write({})
    original.run("up").expect()
    with socket.socket(type=socket.SOCK_DGRAM) as first, socket.socket(type=socket.SOCK_DGRAM) as second:
        made = World(original, copy, dict(zip(KINDS, (first, second), strict=True)), set())
        image = original.kubectl("-n kube-system get deploy coredns -o jsonpath='{..containers[0].image}'")
        for name, server in made.servers.items():
            server.bind((str(spec.control_machine), 0))
            server.setblocking(False)
            address = "{}:{}".format(*server.getsockname())
            manifest = CALLER.format(name=name, server=address, host_network=KINDS[name], image=image)
            original.ssh("cp1", "kubectl apply -f -", stdin=manifest)
        wait_until(lambda: made.callers() == of("cp1"), seconds=90, what="the original's pods call the servers")
        original.run("backup", "run").expect()
        subprocess.run(["scp", "-qrF", lab.lab.ssh_config, f"cp1:{DIRECTORY}", directory / "backups"], check=True)
        made.with_hosts("copy")
        yield made


def test_the_copy_is_isolated_from_its_first_packet(world: World) -> None:
    restored = world.copy.run("restore", "--from", "./backups", "--identity", "backup.key", "--yes")
    world.copy.note(restored.expect(0, "The original cluster is running", LIFT).timing)
    world.require_refused("copy")
    world.copy.run("status").expect(0, "this copy is isolated")


def test_a_new_node_is_isolated_and_the_cluster_works(world: World) -> None:
    world.with_hosts("copy", "w1")
    world.copy.run("up").expect()
    world.require_refused("w1")
    world.copy.run("verify", "--live-only").expect()
    world.copy.run("verify", "--quick").expect()
    assert world.copy.plan() == {}


def test_it_lasts_through_a_power_cut(world: World) -> None:
    with world.copy.without_power("w1"):
        pass
    wait_until(lambda: TABLE in world.copy.ssh("w1", "nft list tables"), seconds=60, what="the rules are loaded")
    running = "crictl ps --quiet --name caller | wc -l"
    wait_until(lambda: world.copy.ssh("w1", running, check=False) == "2", seconds=90, what="the pods run again")
    world.require_refused("w1")


def test_lifting_opens_the_way(world: World) -> None:
    world.copy.run(*LIFT.split()).expect()
    world.copy.ssh("copy", "kubectl delete pods --all")
    wait_until(lambda: world.callers() == of(*HOSTS), seconds=90, what="all pods call the servers")
    assert "isolat" not in world.copy.run("status").expect().text
    leftovers = "nft list tables | grep isolation; find /etc /opt /run /var/lib/kbootstrap -xdev -name '*isolat*'"
    assert world.copy.on_all(leftovers, ["copy", "w1"]) == {"copy": "", "w1": ""}


def test_without_the_original_a_restore_does_not_isolate(world: World) -> None:
    world.copy.run("reset", "--yes").expect()
    world.original.lab.power_off("cp1")
    planned = world.copy.run("restore", "--from", "./backups", "--identity", "backup.key", "--dry-run")
    world.copy.note(planned.expect(2).timing)
    assert LIFT not in planned.text
