"""`verify` passes on a healthy cluster and reports what is broken in an unhealthy one."""

import json
from xml.etree import ElementTree

from tests.support.e2e.observe import pods, vip_holders
from tests.support.e2e.testbed import Testbed

BROKEN = 7


def test_a_healthy_cluster_passes_and_is_unchanged(shared: Testbed) -> None:
    before = pods(shared), shared.kubectl("get namespaces --output=name")
    junit = shared.directory / "verify.xml"
    report = shared.run("verify", "--json", "--junit", str(junit)).expect()
    assert json.loads(report.out)
    suites = ElementTree.parse(junit).getroot()
    assert len(list(suites.iter("testcase"))) > 100
    assert not list(suites.iter("failure"))
    assert (pods(shared), shared.kubectl("get namespaces --output=name")) == before
    shared.run("plan").expect(0)


FAULTS = {
    "cp2": ("chmod 644 /etc/kubernetes/pki/ca.key", "chmod 600 /etc/kubernetes/pki/ca.key"),
    "cp3": ("systemctl stop kube-scheduler", "systemctl start kube-scheduler"),
    "w1": ("sysctl -qw net.ipv4.ip_forward=0", "sysctl -qw net.ipv4.ip_forward=1"),
}
"""By host: a command that breaks something, and a command that repairs it."""
EXPECTED = {"cp2": "/etc/kubernetes/pki/ca.key", "cp3": "kube-scheduler", "w1": "net.ipv4.ip_forward"}


def test_all_that_is_broken_is_named_with_its_host(shared: Testbed) -> None:
    """A world-readable key, a stopped service, a wrong kernel parameter, and two VIP holders."""
    other = next(host for host in shared.control_planes if host not in vip_holders(shared))
    held = f"ip address {{}} {shared.spec.vip}/32 dev eth0"
    try:
        for host, (inject, _) in FAULTS.items():
            shared.ssh(host, inject)
        shared.ssh(other, held.format("add"))
        report = shared.run("verify", "--hosts-only", "--json")
    finally:
        for host, (_, revert) in FAULTS.items():
            shared.ssh(host, revert)
        shared.ssh(other, held.format("del"))
    outcomes = json.loads(report.expect(BROKEN).out)["outcomes"]
    failed = [json.dumps(outcome) for outcome in outcomes if outcome["verdict"] == "failed"]
    for host, what in {**EXPECTED, other: str(shared.spec.vip)}.items():
        assert [text for text in failed if host in text and what in text], failed
    shared.run("verify", "--hosts-only").expect(0)


def test_a_resolver_on_loopback_never_reaches_pods(shared: Testbed) -> None:
    """Its upstreams are unknown, so pods get the host's address and the user gets a warning with a fix."""
    own, of_pods = "/etc/resolv.conf", "/etc/kubernetes/resolv.conf"
    before = shared.ssh("w2", f"cat {own}")
    shared.ssh("w2", f"echo nameserver 127.0.0.1 >{own}")
    try:
        shared.run("verify", "--limit", "w2").expect(BROKEN, "127.0.0.1")
        shared.run("up").expect(0, "will not resolve names outside the cluster")
        assert shared.ssh("w2", f"cat {of_pods}").split() == ["nameserver", str(shared.spec.hosts["w2"].address)]
        shared.run("verify", "--limit", "w2").expect(0)
    finally:
        shared.ssh("w2", f"echo '{before}' >{own}")
    shared.run("up").expect(0)
    assert shared.ssh("w2", f"readlink {of_pods}").strip() == own
    shared.run("plan").expect(0)
