"""Any control-plane host can lose power: the API responds again within seconds, and the host recovers unattended."""

import time

import pytest

from tests.support.e2e.observe import vip_holders
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

LONGEST_OUTAGE = 3.0
LONGEST_WITHOUT_ETCD = 6.0
"""An apiserver reports its etcd member down after 2 to 4 s; then the proxies need up to 1.3 s."""
NOTICED_SECONDS = 5.0
"""Time from a power cut until no proxy tries that host any more."""
SLOW = 0.9
"""A request that a proxy sends to a host without power first takes a second longer (proxy_connect_timeout)."""
WATCHED_SECONDS = 12
"""Observation time after the fault: longer than any proxy remembers a dead server (nginx: 2 s)."""
HEALED_SECONDS = 60
PROGRAM = "/opt/kbootstrap/libexec/kube-endpoint"

HEALTH_CHECK = """\
etcdctl endpoint health >/dev/null 2>&1 && echo healthy
curl --silent --max-time 3 --cacert /etc/kubernetes/pki/ca.crt https://{address}:6443/readyz"""


@pytest.fixture(scope="module")
def testbed(repairs_journey: Testbed) -> Testbed:
    return repairs_journey


@pytest.fixture
def probe(testbed: Testbed) -> Probe:
    return Probe(str(testbed.spec.vip), 6443, testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"))


@pytest.mark.parametrize("holds_vip", [True, False], ids=["the VIP's holder", "another one"])
@pytest.mark.variant("fault", draw=2)
def test_a_control_plane_host_loses_its_power(testbed: Testbed, probe: Probe, holds_vip: bool) -> None:
    [holder] = vip_holders(testbed)
    victim = holder if holds_vip else next(host for host in testbed.control_planes if host != holder)
    others = [host for host in testbed.control_planes if host != victim]
    try:
        with probing(probe):
            time.sleep(1)
            cut = time.monotonic()
            testbed.lab.power_off(victim)
            time.sleep(WATCHED_SECONDS)
        testbed.note(probe.summary(cut))
        assert not [request for request in probe.failures() if request.ended < cut]
        assert probe.outage(cut) <= LONGEST_OUTAGE
        assert probe.silence() <= LONGEST_OUTAGE
        assert not probe.slow(SLOW, cut + NOTICED_SECONDS)
        assert len(vip_holders(testbed, others)) == 1
    finally:
        testbed.lab.power_on(victim)
    on = time.monotonic()
    testbed.lab.wait_ssh([victim])
    wait_until(lambda: is_healthy(testbed, victim), seconds=HEALED_SECONDS, what=f"etcd and the apiserver of {victim}")
    wait_until(
        lambda: testbed.ready_nodes(host=others[0]) == sorted(testbed.nodes),
        seconds=HEALED_SECONDS - (time.monotonic() - on),
        what="all nodes are Ready",
    )
    testbed.note(f"healed in {time.monotonic() - on:.1f} s")
    assert len(vip_holders(testbed)) == 1
    testbed.run("up").expect(0, "Nothing to change")


@pytest.mark.variant("fault", draw=2)
def test_an_etcd_member_is_stopped(testbed: Testbed, probe: Probe) -> None:
    """The member's apiserver runs but cannot serve: the proxies stop routing to it and close its connections."""
    kept = f"ss -Htnp state established dst {testbed.spec.hosts['cp2'].address}:6443 | grep nginx || :"
    try:
        with probing(probe):
            cut = time.monotonic()
            testbed.ssh("cp2", "systemctl stop etcd")
            time.sleep(WATCHED_SECONDS)
        testbed.note(probe.summary(cut)[:1000])
        assert probe.outage(cut) <= LONGEST_WITHOUT_ETCD
        assert states(testbed, "cp2") == {"unready"}
        assert set(testbed.on_all(kept, testbed.control_planes).values()) == {""}
    finally:
        testbed.ssh("cp2", "systemctl start etcd")
        wait_until(lambda: is_healthy(testbed, "cp2"), seconds=HEALED_SECONDS, what="etcd and the apiserver of cp2")
        wait_until(lambda: states(testbed, "cp2") == {"in"}, seconds=HEALED_SECONDS, what="cp2 is in")


@pytest.mark.variant("fault", draw=2)
def test_an_apiserver_is_restarted_out_of_rotation(testbed: Testbed, probe: Probe) -> None:
    """No client notices, not even the leading controller-manager on the same host, which must keep watching nodes."""
    lease = testbed.kubectl("-n kube-system get lease kube-controller-manager --output=jsonpath={.spec.holderIdentity}")
    called = testbed.on_all("hostname", testbed.control_planes)  # cloud hosts have their own hostnames
    host = next(host for host, name in called.items() if name == lease.partition("_")[0])
    address = testbed.spec.hosts[host].address
    with probing(probe):
        began = time.monotonic()
        testbed.on_all(f"{PROGRAM} out {address} 120", testbed.control_planes)
        assert states(testbed, host) == {"out"}
        testbed.ssh(host, "systemctl restart kube-apiserver", timeout=120)
        testbed.on_all(f"{PROGRAM} in {address} 60", testbed.control_planes)
        time.sleep(1)
    testbed.note(probe.summary(began)[:1000])
    assert states(testbed, host) == {"in"}
    assert probe.failures() == []
    since = f"--since=-{time.monotonic() - began:.0f}s"
    output = testbed.ssh(host, f"journalctl --unit=kube-controller-manager --output=cat {since}")
    assert "Failed to watch" not in output, output


def test_the_last_apiserver_stays_in_rotation(testbed: Testbed) -> None:
    first, second, third = (testbed.spec.hosts[name].address for name in testbed.control_planes)
    try:
        testbed.ssh("cp1", f"{PROGRAM} out {first} 60 && {PROGRAM} out {second} 60")
        refused = testbed.ssh("cp1", f"{PROGRAM} out {third} 60 2>&1; echo $?", check=False)
        assert refused.endswith("1")
        assert f"{third} stays in: no other apiserver is in and ready" in refused
    finally:
        for address in (first, second):
            testbed.ssh("cp1", f"{PROGRAM} in {address} 30")
    assert states(testbed, "cp1") == {"in"}


def states(testbed: Testbed, host: str) -> set[str]:
    """The states of a host's apiserver, as seen by the proxies of all control-plane hosts."""
    address = str(testbed.spec.hosts[host].address)
    shown = testbed.on_all(f"{PROGRAM} show", testbed.control_planes)
    rows = [line.split("\t") for text in shown.values() for line in text.splitlines()]
    return {state for subject, state, *_ in rows if subject == address}


def is_healthy(testbed: Testbed, host: str) -> bool:
    """Whether the host's etcd member is healthy and its apiserver is ready."""
    return (
        testbed.ssh(host, HEALTH_CHECK.format(address=testbed.spec.hosts[host].address), check=False) == "healthy\nok"
    )
