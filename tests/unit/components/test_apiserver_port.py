"""Behind a load balancer on another port, only that load balancer is addressed there."""

import re

from kbootstrap.model.reference.openings import host_openings
from kbootstrap.verify import layout
from tests.support.golden import contexts

ENDPOINT = {"address": "api.example", "port": 18443, "apiserver_port": 6443}
CLUSTER = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"endpoint": ENDPOINT, "addons": {"monitoring": {}}})


def test_files_and_objects():
    text = repr([*contexts.steps(CLUSTER, "cp1"), *contexts.steps(CLUSTER, "w1")])
    assert "probe-endpoint" in text
    assert "api.example:6443" not in text
    assert {*re.findall(r"(.{11})[:=]18443", text)} == {"api.example"}


def test_sockets_and_firewall_rules():
    host = CLUSTER.host("cp1")
    sockets = {port.number: port.addresses for port in layout.ports(CLUSTER, host)}
    assert (sockets[6443], 18443 in sockets) == ({str(host.address)}, False)
    assert {one.ports for one in host_openings(CLUSTER, host)} & {"6443", "18443"} == {"6443"}
