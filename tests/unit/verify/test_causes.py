"""`verify --quick` explains a failure with the rules of `status`."""

from dataclasses import replace

import pytest

from kbootstrap.errors import Problem
from kbootstrap.verify import causes
from kbootstrap.verify.reports.report import CLUSTER, CaseOutcome, OutcomeStatus, Reason
from tests.support.status import basic

OF_W1 = Problem.of("w1", "pod-network-overridden", "has another file", "move it")
OF_MANAGER = Problem.of("kube-controller-manager", "controller-lagging", "lags", "restart it")
OF_WEBHOOK = Problem.of("webhook a", "webhook-failing", "fails", "repair it")
OF_BACKUPS = Problem.of("backups", "backup-overdue", "are overdue", "take one")


def hints(monkeypatch, problems, *failures):
    monkeypatch.setattr(causes, "read_status", lambda _cluster: basic.status())
    monkeypatch.setattr(causes, "diagnose", lambda *_: problems)
    monkeypatch.setattr(causes, "examine", lambda _cluster, stalls: [replace(s, is_permitted=False) for s in stalls])
    outcomes = [
        CaseOutcome(at, "smoke", f"test_{item}", "", OutcomeStatus.FAILED, 0, Reason("")) for at, item in failures
    ]
    return [outcome.finding.hint for outcome in causes.with_causes(basic.CLUSTER, outcomes)]


@pytest.mark.parametrize(
    ("problems", "failure", "expected"),
    [
        (
            [OF_MANAGER, OF_W1],
            ("w1", "peer"),
            "`status` finds on w1: has another file [pod-network-overridden]; move it",
        ),
        ([OF_W1, OF_MANAGER], (CLUSTER, "deployment"), "`status` finds on kube-controller-manager: lags"),
        ([OF_WEBHOOK], ("cp2", "admission"), "`status` finds on webhook a: fails"),
        ([OF_MANAGER, OF_W1], ("cp2", "peer"), "`status` finds only problems elsewhere; a guess: the pod network"),
        ([OF_BACKUPS], ("w1", "dns"), "`status` finds no cause; a guess: CoreDNS"),
        ([], (CLUSTER, "deployment"), "kube-controller-manager has not acted: system:serviceaccount:kube-system:rep"),
        ([OF_MANAGER], ("w1", "service"), "kube-proxy has not acted: system:kube-proxy may not watch"),
    ],
)
def test_a_failure_gets_its_own_cause(monkeypatch, problems, failure, expected):
    [hint] = hints(monkeypatch, problems, failure)
    assert hint.startswith(expected)


def test_kube_proxy_is_not_blamed_where_pods_cannot_reach_each_other(monkeypatch):
    [hint] = {*hints(monkeypatch, [], ("w1", "dns"), ("w1", "service"), ("w1", "peer"))}
    assert hint.endswith("a guess: the pod network, or a firewall")


def test_a_cluster_that_passes_is_not_diagnosed(monkeypatch):
    monkeypatch.delattr(causes, "read_status")
    assert causes.with_causes(basic.CLUSTER, []) == []
