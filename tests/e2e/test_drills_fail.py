"""Every drill can fail: the mechanism that it tests is broken, and the drill reports it."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.e2e.drilling import (
    NO_CHECKS,
    SLOW_ADVERTS,
    changed,
    drilled,
    leads,
    require_failed,
    wait_healthy_except_drift,
)
from tests.support.e2e.journey import IDENTITY
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

KEEPALIVED = "/etc/kbootstrap/keepalived.conf"
SERVERS = "/etc/kbootstrap/nginx-apiservers.conf"
ENDPOINT = "/etc/kbootstrap/kube-endpoint.json"
ETCD = "/etc/systemd/system/etcd.service"
APISERVER = "/etc/systemd/system/kube-apiserver.service"

NOTICED_SECONDS = 5
"""Time for the proxies and keepalived to detect the state of their peers."""


pytestmark = pytest.mark.variant("broken")


@pytest.fixture(scope="module")
def testbed(drills_journey: Testbed) -> Testbed:
    return drills_journey


def test_keepalived_does_not_check_the_proxy(testbed: Testbed) -> None:
    with endpoint(testbed, KEEPALIVED, NO_CHECKS):
        require_failed(testbed, "nginx-stop", match=r"requests: .* s, and 2 s are allowed")


def test_keepalived_announces_itself_every_ten_seconds(testbed: Testbed) -> None:
    with endpoint(testbed, KEEPALIVED, SLOW_ADVERTS):
        require_failed(testbed, "vip-handover", match=r"requests: .* s, and 0.5 s are allowed")
        require_failed(testbed, "keepalived-stop", match=r"requests: .* s, and 1 s are allowed")
        for drill in ("vip-holder-power-off", "partition", "partition-inbound", "partition-outbound"):
            require_failed(testbed, drill, match=r".* s, and 3 s are allowed|did not happen")


def test_a_proxy_with_one_back_end(testbed: Testbed) -> None:
    """The victim of these drills is the first host without the VIP."""
    own = testbed.spec.hosts["cp2"].address
    with endpoint(testbed, SERVERS, f"/^server /{{/server {own}:/!d}}"):
        first_has_the_vip(testbed)
        require_failed(testbed, "apiserver-kill", match=r"requests: .* s, and 1 s are allowed")
        first_has_the_vip(testbed)  # no proxy was usable meanwhile, so each host released the VIP
        require_failed(
            testbed, "apiserver-stop", match=r"requests: .* none may fail|requests: .* s, and 0 s are allowed"
        )


def test_connections_to_a_dead_host_are_not_closed(testbed: Testbed) -> None:
    with endpoint(testbed, ENDPOINT, "s/www-data/nobody/"):
        for drill in ("control-plane-power-off", "control-plane-partition"):
            require_failed(testbed, drill, match=r"in-flight reads: .* s, and 4 s are allowed")


def test_status_does_not_see_how_full_the_disk_is(testbed: Testbed) -> None:
    """`status` uses df, which is faked here to report an empty disk."""
    fake_df = """#!/bin/sh
case "$*" in
  *--output=size,*) /usr/bin/df "$@" | awk 'NR > 1 { $2 = $1 } 1' ;;
  *) exec /usr/bin/df "$@" ;;
esac
"""
    program = "/usr/local/bin/df"
    testbed.on_all(f"cat >{program} <<'END'\n{fake_df}END\nchmod 755 {program}", testbed.control_planes)
    try:
        require_failed(testbed, "disk-full", match="reported by status: did not happen")
    finally:
        testbed.on_all(f"rm -f {program}", testbed.control_planes)


def test_an_apiserver_that_uses_the_etcd_of_another_host(testbed: Testbed) -> None:
    """When that etcd member is down, no apiserver can respond."""
    [leader] = [host for host in testbed.control_planes if leads(testbed, host)]
    remote = f"s#--etcd-servers=[^ ]*#--etcd-servers=https://{testbed.spec.hosts[leader].address}:2379#"
    with restarted(testbed, f"sed -i '{remote}' {APISERVER}", APISERVER):
        require_failed(testbed, "etcd-leader-kill", match=r"(reads|writes): .* s, and 2 s are allowed")


def test_a_member_that_cannot_rejoin(testbed: Testbed) -> None:
    """Any follower may be wiped; the next drill repairs it."""
    with refusing(testbed, "member add"):
        require_failed(testbed, "etcd-member-wipe", match="did not admit this member: refused by a test")
    assert any("etcd-member-wipe" in remark for remark in drilled(testbed, "vip-handover")[1][0]["remarks"])


def test_no_backup_can_be_made(testbed: Testbed) -> None:
    with refusing(testbed, "snapshot save"):
        _, [result] = drilled(testbed, "quorum-loss-restore", options=("--identity", IDENTITY))
    testbed.run("backup", "run", "--limit", "control-plane").expect(0)  # `status` reports a host's failed last backup
    assert result["verdict"] == "failed"
    assert "backup" in result["problems"][0]
    assert [moment for moment in result["moments"] if moment["kind"] == "fault"] == []


def test_etcd_waits_ten_seconds_for_its_leader(testbed: Testbed) -> None:
    with restarted(testbed, f"sed -i 's/--election-timeout=[0-9]*/--election-timeout=10000/' {ETCD}", ETCD):
        require_failed(testbed, "etcd-leader-kill", match=r"writes: .* s, and 2 s are allowed")


def test_lost_packets_are_sent_again_only_after_seconds(testbed: Testbed) -> None:
    """Selective acknowledgments and tail loss probes are off, and etcd does not elect a better-connected leader."""
    route = "$(ip -o route | grep 'dev eth0 proto kernel' | sed 's/ rto_min.*//')"
    slow = "sysctl -qw net.ipv4.tcp_sack=0 net.ipv4.tcp_recovery=0 net.ipv4.tcp_early_retrans=0"
    quick = "sysctl -qw net.ipv4.tcp_sack=1 net.ipv4.tcp_recovery=1 net.ipv4.tcp_early_retrans=3"
    slow_election = f"sed -i 's/--election-timeout=[0-9]*/--election-timeout=10000/' {ETCD}"
    with restarted(testbed, f"{slow} && ip route replace {route} rto_min 5s && {slow_election}", ETCD):
        try:
            require_failed(testbed, "network-loss", match=r"(reads|writes): .* s, and 2 s are allowed")
        finally:  # before etcd restarts: connections keep the TCP settings that they started with
            testbed.on_all(f"{quick} && ip route replace {route}", testbed.control_planes)


@pytest.mark.parametrize("daemon", ["controller-manager", "scheduler"])
def test_a_lease_of_two_minutes(testbed: Testbed, daemon: str) -> None:
    """The lease of a dead controller-manager is not released either."""
    unit = f"/etc/systemd/system/kube-{daemon}.service"
    slow = (
        "s/--leader-elect-lease-duration=12s/--leader-elect-lease-duration=120s/; /release-controller-manager-lease/d"
    )
    with restarted(testbed, f"sed -i '{slow}' {unit}", unit):
        led_since = renewed(testbed, daemon)
        # The lease of a restarted leader also lasts two minutes before another takes over.
        wait_until(lambda: renewed(testbed, daemon) != led_since, seconds=180, what=f"a kube-{daemon} leads")
        require_failed(testbed, f"{daemon}-kill", match=f"another kube-{daemon} leads: did not happen")


def renewed(testbed: Testbed, daemon: str) -> str:
    """The time at which the leader last renewed its lease."""
    lease = f"kubectl -n kube-system get lease kube-{daemon} -o jsonpath='{{.spec.renewTime}}'"
    return testbed.ssh("cp1", lease)


def test_pods_tolerate_an_hour(testbed: Testbed) -> None:
    """The pods are created while the apiservers have this default toleration."""
    flag = "s/\\(default-[a-z-]*-toleration-seconds\\)=[0-9]*/\\1=3600/"
    with restarted(testbed, f"sed -i '{flag}' {APISERVER}", APISERVER):
        require_failed(testbed, "worker-power-off", match="pods rescheduled: did not happen")


def test_a_kubelet_that_does_not_come_back_by_itself(testbed: Testbed) -> None:
    testbed.ssh("w1", "systemctl disable kubelet")
    try:
        require_failed(testbed, "cold-restart", match="unattended recovery: did not happen|w1")
    finally:
        testbed.ssh("w1", "systemctl enable --now kubelet")
        wait_until_healthy(testbed)


@contextmanager
def refusing(testbed: Testbed, command: str) -> Iterator[None]:
    """Make etcdctl refuse this command on all control-plane hosts."""
    program = "/usr/local/bin/etcdctl"
    wrapper = f"""#!/bin/sh
case "$*" in *"{command}"*) echo "refused by a test" >&2; exit 1 ;; esac
exec {program}.kept "$@"
"""
    put = f"cp -P {program} {program}.kept && rm {program} && cat >{program} <<'END'\n{wrapper}END\nchmod 755 {program}"
    testbed.on_all(put, testbed.control_planes)
    try:
        yield
    finally:
        testbed.on_all(f"mv -fT {program}.kept {program}", testbed.control_planes)


def first_has_the_vip(testbed: Testbed) -> None:
    """Move the VIP to cp1, which has the highest priority and so receives any handover."""
    if vip_holders(testbed) != ["cp1"]:
        drilled(testbed, "vip-handover")
    assert vip_holders(testbed) == ["cp1"]


@contextmanager
def endpoint(testbed: Testbed, file: str, expression: str) -> Iterator[None]:
    """Temporarily edit a file of the endpoint on all control-plane hosts."""
    nginx = "systemctl reload kube-endpoint-nginx && systemctl restart kube-endpoint-watch"  # which knows the old list
    reload = "systemctl reload kube-endpoint-keepalived" if file == KEEPALIVED else nginx
    with changed(testbed, testbed.control_planes, file, expression, reload, lambda: time.sleep(NOTICED_SECONDS)):
        time.sleep(NOTICED_SECONDS)
        yield


@contextmanager
def restarted(testbed: Testbed, change: str, unit: str) -> Iterator[None]:
    """Temporarily change a unit on all control-plane hosts, with a rolling restart."""

    def restart(before: str) -> None:
        for host in testbed.control_planes:
            testbed.ssh(
                host, f"{before} && systemctl daemon-reload && systemctl restart {Path(unit).name}", timeout=120
            )
            time.sleep(NOTICED_SECONDS)
            wait_healthy_except_drift(testbed)

    try:
        restart(f"cp -p {unit} {unit}.kept && {change}")
        yield
    finally:
        restart(f"if [ -e {unit}.kept ]; then mv {unit}.kept {unit}; fi")
