"""`status` warns of nodes without their own CoreDNS pod, and of what the cluster is not protected from."""

from dataclasses import replace
from datetime import timedelta

import pytest

from kbootstrap.components.failover import MARKER
from kbootstrap.components.node.node_ports import IN_FORCE
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.certificates import Expiry
from kbootstrap.facts.installed.renewal import Renewal
from kbootstrap.facts.kubernetes.nodes import ApiState, Replicas
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.health.rules.weak_points import unprotected, weak_points
from kbootstrap.health.status.defaults import default_facts, defaults_state
from kbootstrap.health.status.status import build_full_status
from kbootstrap.pki import paths
from tests.support.settings.applications import behind_traefik
from tests.support.status.basic import CLUSTER, NOW, amended, view
from tests.support.status.basic import status as status_of
from tests.support.status.runtime import NODES, seen

DEAD = replace(NODES["w1"], ready="Unknown")


@pytest.mark.parametrize(
    ("marker", "pods", "nodes", "expected"),
    [
        ("file", None, (), "is missing"),
        ("file", Replicas(4, 3), (), "has 3 of 4 pods ready"),
        ("file", Replicas(4, 3), (DEAD,), ""),
        ("file", Replicas(4, 4), (), ""),
        ("absent", None, (), ""),
    ],
)
def test_local_dns(marker, pods, nodes, expected):
    facts = {PathState(MARKER.path): PathStat(marker), ApiState(): replace(view(*nodes), local_dns=pods)}
    status = build_full_status(CLUSTER, seen({host.name: facts for host in CLUSTER.control_planes}), {}, NOW)
    found = [one.message.partition(",")[0] for one in weak_points(status, CLUSTER.settings) if one.where == "CoreDNS"]
    assert found == ([f"the DaemonSet coredns-local {expected}"] if expected else [])


def ca(days):
    return Expiry(paths.CA_CERTIFICATE, "CN=ca", NOW + timedelta(days=days), NOW)


@pytest.mark.parametrize(
    ("changed", "codes"),
    [
        ({}, []),
        ({"certificates": {"timers": {"cp1": ""}}}, ["renewal-disabled"]),
        ({"certificates": {"timers": {}, "renewal": Renewal(NOW, "root@ops")}}, []),
        ({"certificates": {"first_ca": ca(200)}}, ["ca-short-lived"]),
        ({"certificates": {"first_ca": ca(3650)}}, []),
        ({"hosts": {"control_planes": ("cp1",)}, "etcd": {"members": {"cp1": None}}}, ["control-plane-single"]),
        ({"etcd": {"members": {"etcd1": None}}}, ["etcd-single-member"]),
    ],
)
def test_what_is_unprotected(changed, codes):
    found = unprotected(amended(status_of(), **changed), CLUSTER.settings)
    assert [one.code for one in found] == ["backup-disabled", *codes]


def test_the_ways_around_the_load_balancers_are_named():
    cluster = behind_traefik(flannel={"backend": "host-gw"})
    assert [host.name for host in cluster.hosts if IN_FORCE in default_facts(cluster, host)] == ["cp1", "w1"]
    facts = {"cp1": Facts({IN_FORCE: True}), "w1": Facts({IN_FORCE: False}), "lb1": Facts({})}
    status = replace(status_of(), defaults=defaults_state(cluster, facts))
    found = {one.code: one.message for one in unprotected(status, cluster.settings) if one.where == "applications"}
    assert "on w1 accept anybody" in found["node-ports-open"]
    assert "host-gw" in found["edge-bypass"]
