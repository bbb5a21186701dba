"""A drill's budgets for pods, read from the cluster; the nodes' readiness; and the restart of a hung daemon."""

import re
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from kbootstrap.drills.catalogue import find_drills
from kbootstrap.drills.faults.power import reschedule_seconds
from kbootstrap.drills.model.pod_budgets import FailoverSettings, advice, pod_budgets
from kbootstrap.drills.results.result import EventKind
from kbootstrap.drills.run import pod_view
from kbootstrap.drills.run.pod_view import SCRIPT, read_settings
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.samples import Samples
from tests.support.drills.stage import VIP, Stage, drill, track
from tests.support.responses import listing, printed

FAST = FailoverSettings(True, True, 18, 1, 12, {})
UPSTREAM = FailoverSettings(False, False, 50, 5, 15, {})
KUBEADM = replace(VIP, settings=VIP.settings.model_copy(update={"managed_by": "kubeadm"}))


@pytest.mark.parametrize(
    ("cluster", "settings", "host", "expected"),
    [
        (VIP, FAST, "w1", [2, 21, 5]),
        (VIP, FAST, "cp1", [2, 48, 5]),
        (VIP, UPSTREAM, "cp2", [70, 70, 40]),
        (KUBEADM, UPSTREAM, "cp2", [115, 115, 85]),
        (KUBEADM, replace(UPSTREAM, backends={"pod-dns": ["w1"]}), "w1", [70, 40]),
    ],
)
def test_budgets(cluster, settings, host, expected):
    assert [*pod_budgets(cluster, settings, [host], "cp1").values()] == expected


def test_pods_are_rescheduled_after_a_grace_period_in_any_unit():
    manager = VIP.settings.kube_controller_manager.model_copy(
        update={"extra_args": {"node-monitor-grace-period": "1m"}}
    )
    assert (
        reschedule_seconds(replace(VIP, settings=VIP.settings.model_copy(update={"kube_controller_manager": manager})))
        == 390
    )


def test_a_kubeadm_cluster_has_stalled_watches_until_a_liveness_probe_fails():
    assert pod_budgets(KUBEADM, UPSTREAM, ["cp2"], "cp1", stalls_watches=True)["pod-api"] == 160
    assert pod_budgets(VIP, UPSTREAM, ["cp2"], "cp1", stalls_watches=True)["pod-api"] == 40


def test_advice():
    assert "timing: fast" in next(advice(VIP, UPSTREAM, ["pod-dns"]))
    assert "PreferSameNode" in next(advice(KUBEADM, UPSTREAM, ["pod-dns"]))
    assert [*advice(VIP, FAST, ["pod-dns"]), *advice(VIP, UPSTREAM, [])] == []


def test_settings_are_those_of_the_running_process():
    stage = Stage()
    flags = "node-monitor-grace-period=1m30s\nnode-monitor-period=500ms\nleader-elect-lease-duration=\n"
    stage.hosts["cp1"].expect(SCRIPT, flags)
    stage.hosts["cp1"].expect(re.compile("(?s).*(kube-dns|/api/v1/pods).*"), printed(listing()))
    assert replace(read_settings(stage.ctx), backends={}) == FailoverSettings(False, False, 90, 0.5, 15, {})


@pytest.mark.parametrize(("last", "changed", "within"), [(18, "w1", True), (24, "cp2", False)])
def test_a_partial_outage_lasts_from_the_first_failure_to_the_last(last, changed, within, monkeypatch):
    stage, zero = Stage(), int(time.monotonic()) - 40
    ctx, state = stage.ctx, stage.state(drill(print, limits_pods=True))
    ctx.targets, ctx.status, ctx.recording.began = ("w1",), SimpleNamespace(units=SimpleNamespace(daemons=())), zero
    sent, failed = range(zero, zero + 40), range(zero, zero + last + 1, 3)
    tracks = [track("pod-relay", sent), track("pod-service", {*sent} - {*failed}, failed), track("pod-dns", sent[:5])]
    ctx.recording.from_pods.append(Recording((), _samples=Samples(tracks)))
    transitions = [{changed: "later"}, {"w1": "earlier", "cp2": "earlier"}]
    monkeypatch.setattr(pod_view, "read_transitions", lambda _: transitions.pop())
    monkeypatch.setattr(pod_view, "read_settings", lambda _: FAST)
    with pod_view.pod_view(ctx, state) as [ended]:
        ctx.timeline.note(EventKind.FAULT, "", at=zero)
        assert ended.check(ctx)
        ctx.timeline.note(EventKind.RECOVER, "", at=zero + 35)
    service, ready = state.measured
    assert (service.seconds, service.within, ready.within) == (last + 1, within, within)
    assert state.remarks[0].startswith("DNS from a pod: not measured")


@pytest.mark.parametrize("installed", [True, False])
def test_a_restart_is_expected_only_with_the_watchdog(installed):
    stage = Stage()
    stage.hosts["cp1"].expect(re.compile("systemctl cat .*"), exit_code=int(not installed))
    stage.hosts["cp1"].expect(re.compile("systemctl show .*"), "10")
    stage.hosts["cp1"].expect(re.compile("sleep .*"), "11")
    fault = find_drills(["etcd-hang"])[0].prepare(stage.ctx)
    assert fault.inject == {"cp1": "systemctl kill --signal=STOP etcd.service"}
    assert [one.check(stage.ctx) for one in fault.expected] == ["etcd was restarted on cp1"] * installed
