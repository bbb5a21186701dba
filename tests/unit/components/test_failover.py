"""The fast failover timing: its values, the order of a change, and the routing of the `kubernetes` Service."""

import re
from dataclasses import replace

import pytest

from kbootstrap.components.cluster.core_addons import coredns
from kbootstrap.components.control_plane.kube_controller_manager import FLAGS, kube_controller_manager, node_monitor
from kbootstrap.components.failover import GRACE_FLAG, LEASE_KEY, NodeTiming, node_timing
from kbootstrap.facts.fact import Facts
from kbootstrap.model.sections.settings import Settings
from tests.support.golden.contexts import TOPOLOGIES, ctx

VIP = TOPOLOGIES["vip"]


@pytest.mark.parametrize(
    ("control_planes", "workers", "settings", "expected"),
    [
        (3, 2, {}, NodeTiming(8, 18)),
        (3, 57, {}, NodeTiming(8, 18)),
        (3, 117, {}, NodeTiming(16, 24)),
        (3, 267, {}, NodeTiming(36, 39)),
        (3, 497, {}, None),
        (3, 2, {"timeouts": {"scale": 2}}, NodeTiming(16, 36)),
        (3, 2, {"timeouts": {"scale": 3}}, None),
        (1, 2, {}, None),
        (3, 2, {"endpoint": {"address": "api.example.com"}}, None),
        (3, 2, {"kubelet": {"config": {LEASE_KEY: 80}}}, None),
        (3, 2, {"kube_controller_manager": {"extra_args": {"leader-elect-renew-deadline": "30s"}}}, None),
    ],
)
def test_the_timing_follows_the_cluster(control_planes, workers, settings, expected):
    hosts = (*VIP.control_planes[:control_planes], *(replace(VIP.host("w1"), name=f"w{n}") for n in range(workers)))
    assert node_timing(replace(VIP, hosts=hosts, settings=Settings.model_validate(settings))) == expected


@pytest.mark.parametrize(
    ("installed", "changes", "before_kubelets", "after_kubelets"),
    [
        ({}, {}, ["18s"], []),
        ({"profiling": ("false",)}, {}, [], ["18s"]),
        ({"profiling": ("false",)}, {"limit": frozenset({"cp1"})}, [], []),
        ({GRACE_FLAG: ("24s",)}, {}, ["24s"], ["18s"]),
        ({GRACE_FLAG: ("10s",)}, {}, ["18s"], []),
        ({GRACE_FLAG: ("18s",)}, {"fast_failover": False}, [], []),
    ],
)
def test_the_grace_period_is_shortened_only_after_all_kubelets(installed, changes, before_kubelets, after_kubelets):
    host = ctx(VIP, "cp1")
    host = replace(host, facts=host.facts.merged(Facts({FLAGS: installed})), **{"fast_failover": True, **changes})
    for component, expected in ((kube_controller_manager, before_kubelets), (node_monitor, after_kubelets)):
        command = " ".join(word for step in component(host) for word in getattr(step, "command", ()))
        assert re.findall(rf"{GRACE_FLAG}=(\S+)", command) == expected


@pytest.mark.parametrize("is_fast", [False, True])
def test_only_the_fast_timing_has_dns_on_every_node(is_fast):
    [step] = coredns(replace(ctx(VIP, "cp1"), fast_failover=is_fast))
    specs = {item["kind"]: item.get("spec") for item in step.objects}
    assert ("DaemonSet" in specs, "trafficDistribution" in specs["Service"]) == (is_fast, is_fast)
    assert ("matchExpressions" in specs["PodDisruptionBudget"]["selector"]) == is_fast
