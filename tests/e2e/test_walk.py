"""A seeded walk over inventory changes: each step is applied without downtime, or changes nothing.

`make test-changes PART=walk SEED=7 STEPS=30` takes another walk, and a longer one.
"""

import random
import time
from collections.abc import Callable, Iterator
from ipaddress import IPv4Address, IPv4Network

import pytest
import yaml

from kbootstrap.lab.spec import standard
from tests.support.e2e.applications import deploy, everywhere
from tests.support.e2e.damage import UNHEALTHY
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import running_units
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.walks import REFUSED, SEED, STEPS, Inventory, change, leave_out, reorder, value

SUBNET = IPv4Network("198.18.49.0/24")
VIP = IPv4Address("198.18.49.100")

NOTICED = "kube_proxy.mode"
"""The documented impact on clients: each node briefly refuses connections to Services."""


MOVES = {
    "cluster.endpoint.vip": ("cluster.endpoint.former_vips", (str(VIP), str(VIP + 1), str(VIP + 2))),
    "network.domain": ("network.former_domains", ("cluster.local", "one.example", "two.example")),
    "network.services": ("network.former_services", ("10.96.0.0/16", "10.97.0.0/16")),
    "network.pods": ("network.former_pods", ("10.244.0.0/16", "10.200.0.0/16")),
}
"""Keys whose old values are kept while in use: the key for those, and values to try, the lab's first."""

VALUES = {
    "cluster.endpoint.port": (6443, 7443),
    "network.cni": ("flannel", "none"),
    "network.node_ports": ("30000-32767", "30000-31000", "31000-32767"),
    "flannel.backend": ("vxlan", "host-gw"),
    "kube_proxy.mode": ("nftables", "iptables"),
    "kube_apiserver.extra_args.max-requests-inflight": (None, "401"),
    "kubelet.config.maxPods": (110, 90),
    "etcd.election_ms": (None, 800),
    "host.sysctls": ({}, {"net.ipv4.tcp_keepalive_time": "1234"}),
    "containerd.registries": ({}, {"quay.io": {"mirrors": ["https://mirror.example"]}}),
    "hosts.cp1.roles": (["control-plane"], ["control-plane", "worker"]),
    "hosts.w1.labels": ({}, {"example.com/disk": "fast"}),
    "hosts.w1.taints": ([], ["example.com/disk=fast:PreferNoSchedule"]),
    "hosts.w2.address": ("198.18.49.22", "198.18.49.99"),
}


def move(inventory: Inventory, choose: random.Random) -> str:
    """Change the value, usually keeping the old one, or drop the old values."""
    path = choose.choice([path for path in sorted(MOVES) if value(inventory, path) or path.startswith("network")])
    beside, values = MOVES[path]
    was, former = value(inventory, path) or values[0], value(inventory, beside) or []
    if former and choose.random() < 0.5:
        return change(inventory, beside, None)
    new = choose.choice([one for one in values if one != was])
    description = change(inventory, path, new)
    if choose.random() < 0.2:
        return description
    return f"{description}; {change(inventory, beside, [*(one for one in former if one != new), was])}"


def set_value(inventory: Inventory, choose: random.Random) -> str:
    path = choose.choice(sorted(VALUES))
    was = value(inventory, path) or VALUES[path][0]
    return change(inventory, path, choose.choice([one for one in VALUES[path] if one != was]))


def another_mode(inventory: Inventory, choose: random.Random) -> str:
    """Switch between a VIP and a proxy on every host. The API keeps responding at the former VIP."""
    was = inventory["cluster"]["endpoint"]
    former = was.get("former_vips", [])
    if was["mode"] == "vip":
        new = {"mode": "local", "former_vips": [*former, was["vip"]]}
    else:
        vip = choose.choice(MOVES["cluster.endpoint.vip"][1])
        new = {"mode": "vip", "vip": vip, "former_vips": [one for one in former if one != vip]}
    return change(inventory, "cluster.endpoint", new)


KINDS: dict[Callable[[Inventory, random.Random], str], int] = {
    move: 5,
    set_value: 8,
    another_mode: 1,
    reorder: 1,
    leave_out: 1,
}
"""The relative weight of each kind of change."""


@pytest.fixture
def cluster(testbeds: TestbedFactory) -> Iterator[Testbed]:
    testbed = testbeds(standard(name=f"{PREFIX}walk", subnet=SUBNET))
    testbed.run("up").expect()
    deploy(testbed)
    yield testbed


def test_each_step_arrives_or_changes_nothing(cluster: Testbed) -> None:
    choose = random.Random(int(SEED))
    functions, weights = zip(*KINDS.items(), strict=True)
    for number in range(1, STEPS + 1):
        before = cluster.inventory.read_text()
        wanted = yaml.safe_load(before)
        [function] = choose.choices(functions, weights)
        step = f"seed {SEED}, step {number}: {function(wanted, choose)}"
        units = running_units(cluster)
        cluster.inventory.write_text(yaml.safe_dump(wanted, sort_keys=False))
        probe = everywhere(cluster)
        with probing(probe):
            began = time.monotonic()
            outcome = cluster.run("up")
        cluster.note(f"{step}: exit {outcome.code}; {probe.summary(began)}")
        if outcome.code == UNHEALTHY and function is leave_out:  # its node is still there
            cluster.inventory.write_text(before)
            outcome = cluster.run("up").expect()
        assert outcome.code in (0, *REFUSED), f"{step}\n{outcome.text}"
        if outcome.code != 0:
            assert running_units(cluster) == units, f"{step}\n{outcome.text}"
            cluster.inventory.write_text(before)
        assert cluster.plan() == {}, step
        cluster.run("verify").expect()
        assert NOTICED in step or not probe.failures(), f"{step}\n{probe.summary(began)}"
