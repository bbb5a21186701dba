"""A restored cluster starts even if this machine cannot get its charts."""

from unittest.mock import Mock

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.operations.restore import own
from tests.support.golden.contexts import TOPOLOGIES


def test_unavailable_charts_are_neither_applied_nor_pruned(monkeypatch):
    def build_plan(scope):
        components = scope.playbook.components
        if "charts" in components:
            raise InvalidInput("invalid", [Problem("charts.shop: no route")])
        return components

    execute, run = Mock(), Mock(cluster=TOPOLOGIES["vip"], connections={})
    monkeypatch.setattr(own, "build_plan", build_plan)
    monkeypatch.setattr(own, "apply_late_plan", execute)
    own.apply_playbook(run, "up")
    applied = execute.call_args.args[2]
    assert {"kube-apiserver", "kubelet", "coredns"} <= applied
    assert not {"inventory-objects", "custom-objects", "pod-network"} & applied
    assert run.emit.call_args.args[0].text.endswith("until the next `kbootstrap up`: charts.shop: no route")
