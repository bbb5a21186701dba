"""Cordons that a run left behind, and reboots."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.components.cluster.cordons import Uncordon, cordons
from kbootstrap.components.cluster.node_labels import ClusterNodes, NodeMetadata
from kbootstrap.components.host.system import reboot
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.nodes import CORDONED
from kbootstrap.steps.reboot import Reboot
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell

VIP = TOPOLOGIES["vip"]


def test_the_first_control_plane_host_handles_every_node() -> None:
    assert cordons(ctx(VIP, "cp1")) == [Uncordon(name) for name in ("cp1", "cp2", "cp3", "w1")]
    assert cordons(ctx(VIP, "cp2")) == cordons(ctx(VIP, "w1")) == []
    assert Uncordon("etcd1") not in cordons(ctx(TOPOLOGIES["external-etcd"], "cp1"))


def test_a_limited_run_skips_other_nodes() -> None:
    assert cordons(replace(ctx(VIP, "cp1"), limit=frozenset({"cp1", "w1"}))) == [Uncordon("cp1"), Uncordon("w1")]


@pytest.mark.parametrize(
    ("annotations", "due"),
    [({CORDONED: "20261121-064233-ab12"}, True), ({CORDONED: ""}, False), ({"other": "x"}, False), ({}, False)],
)
def test_only_our_cordons_are_lifted(annotations: dict[str, str], due: bool) -> None:
    seen = Facts({ClusterNodes(): {"w1": NodeMetadata({}, frozenset(), annotations)}})
    assert (Uncordon("w1").diff(seen, frozenset()) is not None) == due
    assert Uncordon("w2").diff(seen, frozenset()) is None


def test_one_patch_removes_the_annotation_and_the_cordon(tmp_path: Path) -> None:
    seen = Facts({ClusterNodes(): {"w1": NodeMetadata({}, frozenset(), {CORDONED: "20261121-064233-ab12"})}})
    change = Uncordon("w1").diff(seen, frozenset())
    assert change is not None
    kubectl = tmp_path / "kubectl"
    kubectl.write_text('#!/bin/sh\nfor word; do printf "%s\\n" "$word"; done >"${0%kubectl}calls"\n')
    kubectl.chmod(0o755)
    assert shell(change.script.replace(str(KUBECTL.path()), str(kubectl)), "-eu").ok
    words = (tmp_path / "calls").read_text().splitlines()
    assert words[-5:-1] == ["patch", "node", "w1", "--type=merge"]
    patch = json.loads(words[-1].removeprefix("--patch="))
    assert patch == {"metadata": {"annotations": {CORDONED: None}}, "spec": {"unschedulable": None}}


def test_a_host_reboots_once() -> None:
    assert reboot(ctx(VIP, "w1")) == [Reboot()]
