"""What `status` reports of hung daemons and of the watchdog."""

from dataclasses import replace

import pytest

from kbootstrap.components.daemons import HANGS, daemons
from kbootstrap.components.endpoint import keepalived, nginx
from kbootstrap.components.monitoring.watchdog import UNIT
from kbootstrap.facts.network.vrrp import VrrpStatus
from kbootstrap.facts.system.units import NO_UNIT, UnitState
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.rules.units import hung_units
from kbootstrap.health.rules.weak_points import weak_points
from kbootstrap.health.status.status import build_full_status
from tests.support.status.basic import CLUSTER, NOW, amended
from tests.support.status.runtime import reported, seen

JOURNAL = b"""\
1798646400.100000 w1 kube-watchdog[412]: kubelet.service: restarting, because it was frozen
1798646460.200000 w1 systemd[1]: kubelet.service: Failed with result 'watchdog'.
1798646470.300000 w1 systemd[1]: systemd-logind.service: Failed with result 'watchdog'.
"""


def frozen(unit):
    return {HANGS: HANGS.value(f"frozen {unit}\n".encode())}


def test_every_daemon_is_checked_for_being_frozen():
    units = {daemon.unit for host in CLUSTER.hosts for daemon in daemons(CLUSTER, host)}
    assert units <= set(HANGS.units)
    [(where, what, advice)] = reported(w1=frozen("kube-proxy.service"))
    assert (where, what) == ("w1", "kube-proxy hangs: it is frozen")
    assert "`systemctl restart kube-proxy.service`" in advice


def test_a_hung_nginx_is_not_said_to_recover():
    fault = {keepalived.VRRP_STATES: VrrpStatus({"api": "FAULT"}, ("proxy_alive",))}
    hang, vrrp = reported(cp1=fault | frozen(nginx.UNIT))
    assert hang[:2] == ("cp1", "kube-endpoint-nginx hangs: it is frozen")
    assert all(f"restart {nginx.UNIT}" in advice for _, _, advice in (hang, vrrp, *reported(cp1=fault)))


@pytest.mark.parametrize(
    ("facts", "advice"),
    [
        (frozen(keepalived.UNIT), "keepalived does not respond on cp2"),
        ({keepalived.VRRP_STATES: None}, "keepalived does not respond on cp2"),
        ({}, "a guess: VRRP (IP protocol 112) is blocked"),
    ],
)
def test_the_cause_of_a_split_vip(facts, advice):
    status = amended(
        build_full_status(CLUSTER, seen({"cp2": facts}), {}, NOW), endpoint={"vip_holders": ("cp1", "cp2")}
    )
    [split] = (one for one in diagnose(status, CLUSTER.settings) if one.code == "vip-split")
    assert split.hint.startswith(advice)


def test_restarts_are_only_a_weak_point():
    status = build_full_status(CLUSTER, seen({"w1": {HANGS: HANGS.value(JOURNAL)}}), {}, NOW)
    assert diagnose(status, CLUSTER.settings) == []
    assert [one.text for one in weak_points(status, CLUSTER.settings) if one.where == "w1"] == [
        "w1: kubelet hung and was restarted at 2026-12-30 16:01:00 UTC (2 times in 24 h)"
    ]


@pytest.mark.parametrize(("state", "problems"), [({}, 0), ({"loaded": True}, 1), ({"enabled": "masked"}, 1)])
def test_the_watchdog_is_expected_only_where_it_is_installed(state, problems):
    assert len(reported(w1={UnitState(UNIT): replace(NO_UNIT, **state)})) == problems


def test_apiservers_that_hang_together_are_not_to_be_restarted() -> None:
    hung = {HANGS: HANGS.value(b"unresponsive kube-apiserver.service\n")}
    for hosts, advice in ((["cp1"], "restart"), (["cp1", "cp2"], "common cause")):
        status = build_full_status(CLUSTER, seen(dict.fromkeys(hosts, hung)), {}, NOW)
        assert [advice in problem.hint for problem in hung_units(status, CLUSTER.settings)] == [True] * len(hosts)
