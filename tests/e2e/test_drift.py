"""Drift on a host: `plan` names exactly what drifted, `up` repairs only that, and nothing else restarts."""

from dataclasses import dataclass

import pytest

from tests.support.e2e.observe import running_units
from tests.support.e2e.testbed import Testbed

FORGET_SYSCTLS = "sed -i '/nonlocal_bind/d' /etc/sysctl.d/90-kbootstrap.conf; sysctl -qw net.ipv4.ip_nonlocal_bind=0"
SWAP_BINARY = "cd /opt/kbootstrap/kube-proxy/current && cp kube-proxy other && echo >>other && mv other kube-proxy"


@dataclass(frozen=True, slots=True)
class Drift:
    """A command that causes drift, exactly what the change titles must name, and the services that restart."""

    command: str
    named: tuple[str, ...]
    restarts: tuple[str, ...] = ()


ROUNDS = {
    "files and secrets": {
        "cp1": Drift(
            f"{FORGET_SYSCTLS}; chmod 644 /etc/kubernetes/pki/ca.key",
            ("kernel parameters", "/etc/kubernetes/pki/ca.key"),
        ),
        "cp2": Drift(
            "echo '# mine' >>/etc/kbootstrap/keepalived.conf; rm /etc/kubernetes/pki/apiserver-etcd-client.crt",
            ("keepalived", "apiserver-etcd-client", "kube-apiserver.service"),
            ("kube-apiserver.service",),
        ),
        "cp3": Drift(
            "sed -i s/bind-address/bound-address/ /etc/systemd/system/kube-scheduler.service;"
            " chown nobody /etc/kubernetes/pki/apiserver.key",
            ("kube-scheduler.service", "apiserver"),
            ("kube-scheduler.service",),
        ),
        "w1": Drift(
            "rm /etc/systemd/system/kubelet.service /etc/kubernetes/pki/ca.crt; systemctl daemon-reload",
            ("kubelet.service", "/etc/kubernetes/pki/ca.crt"),
            ("kubelet.service",),
        ),
        "w2": Drift(
            "rm /etc/containerd/config.toml; sed -i /cp2/d /etc/hosts",
            ("containerd", "/etc/hosts"),
            ("containerd.service",),
        ),
    },
    "services and programs": {
        "cp1": Drift(
            "kubectl -n kube-system delete deployment coredns;"
            " rm /opt/kbootstrap/kube-scheduler/current/kube-scheduler",
            ("coredns", "kube-scheduler"),
        ),
        # The apiserver that uses only this member is stopped in the meantime.
        "cp2": Drift(
            "systemctl stop kube-scheduler; rm /opt/kbootstrap/etcd/current",
            ("kube-scheduler.service", "etcd"),
            ("kube-scheduler.service", "etcd.service", "kube-apiserver.service"),
        ),
        "cp3": Drift(
            "systemctl stop kube-controller-manager; rm -r /opt/kbootstrap/runc",
            ("kube-controller-manager.service", "runc"),
            ("kube-controller-manager.service",),
        ),
        "w1": Drift(
            "systemctl disable --quiet kubelet; rm /opt/cni/bin/portmap", ("kubelet.service", "/opt/cni/bin/portmap")
        ),
        "w2": Drift(
            f"systemctl disable --now --quiet kube-proxy; {SWAP_BINARY}", ("kube-proxy",), ("kube-proxy.service",)
        ),
    },
}


@pytest.mark.parametrize("drifts", ROUNDS.values(), ids=ROUNDS.keys())
def test_drift_is_named_and_repaired_and_nothing_else_restarts(shared: Testbed, drifts: dict[str, Drift]) -> None:
    before = running_units(shared)
    try:
        for host, drift in drifts.items():
            shared.ssh(host, drift.command)
        planned = shared.plan()
    finally:
        repaired = shared.run("up", "--verbose").expect(0, "is ready")
    assert planned.keys() == drifts.keys()
    for host, drift in drifts.items():
        titles = planned[host]
        assert [title for title in titles if not any(name in title for name in drift.named)] == [], host
        assert [name for name in drift.named if not any(name in title for title in titles)] == [], host
    assert f"{sum(map(len, planned.values()))} changes in" in repaired.out
    shared.require_converged()
    after = running_units(shared)
    for host, drift in drifts.items():
        assert {line.split("Id=")[1].split()[0] for line in before[host] ^ after[host]} == set(drift.restarts), host
