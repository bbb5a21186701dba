"""Frozen daemons are restarted, and `status` names them."""

import json

import pytest

from kbootstrap.components.monitoring.watchdog import UNIT, WATCHED
from tests.support.e2e.drilling import leads
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.repairs import require_reported
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy


@pytest.fixture(scope="module")
def testbed(drills_journey: Testbed) -> Testbed:
    return drills_journey


def main_pid(testbed: Testbed, host: str, name: str) -> str:
    return testbed.ssh(host, f"systemctl show --property=MainPID --value {WATCHED[name]}").strip()


def freeze(testbed: Testbed, host: str, name: str) -> str:
    """Freeze a daemon, and return its PID."""
    pid, whom = main_pid(testbed, host, name), "all" if name in ("nginx", "keepalived") else "main"
    testbed.ssh(host, f"systemctl kill --signal=STOP --kill-who={whom} {WATCHED[name]}")
    return pid


def wait_for_restart(testbed: Testbed, host: str, name: str, pid: str) -> None:
    wait_until(lambda: main_pid(testbed, host, name) not in ("0", pid), seconds=40, what=f"{name} restarts on {host}")


def restart_counts(testbed: Testbed) -> dict[str, int]:
    logs = testbed.on_all(f"journalctl --quiet --unit={UNIT}")
    return {host: log.count("restarting, because") for host, log in logs.items()}


def test_frozen_daemons_are_restarted_and_no_others(testbed: Testbed) -> None:
    expected = restart_counts(testbed)
    pods = testbed.ssh("w2", "crictl pods --quiet --state=ready").split()
    cases = (("w1", "kubelet"), ("w2", "containerd"), ("cp2", "nginx"), ("cp3", "etcd"), ("cp3", "apiserver"))
    for host, name in cases:
        wait_for_restart(testbed, host, name, freeze(testbed, host, name))
        expected[host] += 1
    wait_until_healthy(testbed)
    weak = json.loads(testbed.run("status", "--json").out)["weak_points"]
    named = {(one["where"], f"{one['what'].split()[0]}.service") for one in weak if one["code"] == "unit-restarted"}
    assert named >= {(host, WATCHED[name]) for host, name in cases}
    assert restart_counts(testbed) == expected
    assert not pods or {*pods} & {*testbed.ssh("w2", "crictl pods --quiet --state=ready").split()}


def test_a_starved_member_that_defragments_is_left_alone_and_so_is_its_apiserver(testbed: Testbed) -> None:
    """It lasts longer than the 50 s after which a daemon that is idle and does not respond is restarted."""
    host = next(name for name in testbed.control_planes if not leads(testbed, name))
    before = restart_counts(testbed), main_pid(testbed, host, "etcd")
    testbed.ssh(host, "for n in $(seq 10); do head -c 1000000 /dev/zero | etcdctl put /filler/$n; done")
    testbed.ssh(host, "systemctl set-property --runtime etcd CPUQuota=1%")
    try:
        testbed.note(testbed.ssh(host, "etcdctl defrag --command-timeout=65s 2>&1 & sleep 65; wait", timeout=90)[-200:])
        assert (
            testbed.ssh(host, "etcdctl endpoint health --command-timeout=200ms >/dev/null 2>&1 || echo slow") == "slow"
        )
    finally:
        testbed.ssh(host, "systemctl set-property --runtime etcd CPUQuota=")
        testbed.ssh(host, "rm -r /run/systemd/system.control/etcd.service.d && systemctl daemon-reload")
        testbed.ssh(host, "etcdctl --command-timeout=50s del --prefix /filler/")
    assert (restart_counts(testbed), main_pid(testbed, host, "etcd")) == before
    wait_until_healthy(testbed)


def test_status_blames_a_frozen_keepalived_for_a_split_vip(testbed: Testbed) -> None:
    [holder] = vip_holders(testbed)
    testbed.ssh(holder, f"systemctl stop {UNIT}")
    try:
        pid = freeze(testbed, holder, "keepalived")
        require_reported(
            testbed, f"{holder}: kube-endpoint-keepalived hangs", f"keepalived does not respond on {holder}"
        )
    finally:
        testbed.ssh(holder, f"systemctl start {UNIT}")
    wait_for_restart(testbed, holder, "keepalived", pid)
    wait_until_healthy(testbed)


def test_the_kubelet_notifies_systemd(testbed: Testbed) -> None:
    shown = testbed.ssh("w2", "systemctl show --property=WatchdogUSec --value kubelet").strip()
    assert shown not in ("0", "infinity")
    assert not any(testbed.on_all("journalctl --quiet UNIT=kubelet.service UNIT_RESULT=watchdog").values())
