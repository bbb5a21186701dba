"""Cilium from bare hosts to their reset, with and without kube-proxy; and the migration from flannel to it."""

import json
import sys
import time
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest

from kbootstrap.lab.spec import Options, standard
from tests.support.e2e import upstream
from tests.support.e2e.applications import deploy, everywhere
from tests.support.e2e.drilling import REFUSED, require_passed
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import PROBES, report, require_unnoticed
from tests.support.e2e.versions import NEWER

SETTINGS = {
    "cluster": {"endpoint": {"vip": "198.18.191.5"}},  # Cilium prefers the lowest address of an interface
    "groups": {"all": {"roles": ["worker"]}},
    "tenants": {name: {"namespaces": {name: {}}} for name in ("shop", "bank")},
}
MACHINE_WIDE = [Path("/proc/sys/kernel", name) for name in ("unprivileged_bpf_disabled", "timer_migration")]
TRACES = (
    "ls -d /sys/class/net/cilium* /sys/class/net/lxc* /sys/fs/bpf/cilium /run/cilium /etc/cni/net.d/* /opt/cni/bin/*"
    " 2>/dev/null; iptables-save | grep CILIUM; ip rule | grep -vE '^(0|3276[67]):'; true"
)


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    before = [path.read_text() for path in MACHINE_WIDE]
    spec = standard(name=f"{PREFIX}cilium", subnet=IPv4Network("198.18.191.0/24"), workers=0)
    made = testbeds(spec, upstream.cilium(replace_kube_proxy=True) | SETTINGS)
    made.run("up", timeout=1200).expect(0, "is ready")
    assert [path.read_text() for path in MACHINE_WIDE] == before
    return made


def test_without_kube_proxy_it_is_verified_and_isolates_tenants(testbed: Testbed) -> None:
    image = testbed.kubectl(
        "-n kube-system get deployment coredns -o jsonpath='{.spec.template.spec.containers[0].image}'"
    )
    testbed.kubectl(f"-n bank run target --image={image} --port=1053 -- -dns.port=1053")
    testbed.kubectl("-n bank wait --for=condition=Ready pod/target")
    testbed.require_converged()
    assert set(testbed.on_all("systemctl is-active kube-proxy || true").values()) == {"inactive"}
    found = json.loads(testbed.run("verify", "--json").expect().out)
    testbed.kubectl("-n bank delete pod target")  # it has no controller, so it would block drains
    isolation = [one for one in found["outcomes"] if one["suite"] in ("tenant-network", "policies")]
    assert [one["verdict"] for one in isolation] == ["passed"] * (len(testbed.nodes) + 1), isolation


def test_up_repairs_what_an_agent_does_not(testbed: Testbed) -> None:
    testbed.ssh("cp2", "rm /opt/cni/bin/cilium-cni")
    testbed.ssh("cp3", "ip link delete cilium_vxlan")
    testbed.run("status").expect(7, "Cilium's CNI plugin is missing", "an interface of Cilium is missing")
    testbed.run("up").expect(0, "is ready")
    testbed.run("status").expect()


def test_the_vip_is_not_the_source_of_connections(testbed: Testbed) -> None:
    found = testbed.on_all("sed -n 's/^#define IPV4_DIRECT_ROUTING //p' /run/cilium/state/globals/node_config.h")
    sources = {name: IPv4Address(int(number).to_bytes(4, sys.byteorder)) for name, number in found.items()}
    assert sources == {name: host.address for name, host in testbed.spec.hosts.items()}


def test_it_is_not_swapped(testbed: Testbed) -> None:
    for other in ("flannel", "none"):
        testbed.write({"network": {"cni": other}, "addons": None})
        testbed.run("up").expect(REFUSED, "restore the previous `cni`")
    testbed.write({})


def test_a_power_cut(testbed: Testbed) -> None:
    require_passed(testbed, "vip-holder-power-off")


def test_an_upgrade_fails_no_request(testbed: Testbed) -> None:
    done = testbed.run("upgrade", "--to", NEWER, *PROBES, "--report", "upgrade.html", timeout=1500).expect()
    require_unnoticed(report(testbed, done, "upgrade"))


def test_reset_leaves_nothing(testbed: Testbed) -> None:
    testbed.run("reset", "--yes").expect()
    assert set(testbed.on_all(TRACES).values()) == {""}


def test_pods_move_from_flannel_and_then_leave_kube_proxy(testbeds: TestbedFactory, tmp_path: Path) -> None:
    subnet, options = IPv4Network("198.18.192.0/24"), Options(dual_stack=True)
    testbed = testbeds(standard(name=f"{PREFIX}to-cil", subnet=subnet, options=options, control_planes=1))
    testbed.run("up").expect()
    deploy(testbed)
    testbed.write(upstream.cilium())
    testbed.run("up").expect(REFUSED, "former_cni: flannel")
    testbed.run("bundle", "create", "--output", "cilium.bundle", timeout=1200).expect()
    offline = replace(testbed, environment={"KBOOTSTRAP_BUNDLE": "cilium.bundle", "XDG_CACHE_HOME": str(tmp_path)})
    stages = ({"network": {"former_cni": "flannel"}}, {"network": {"former_cni": None}})
    with probing(everywhere(testbed)) as probe:
        began = time.monotonic()
        for stage in stages:
            testbed.change(stage)
            offline.run("up", timeout=1200).expect(0, "is ready")
            testbed.require_converged()
    testbed.note(probe.summary(began))
    last = f"{testbed.spec.hosts['w2'].address}:"  # its NodePorts time out while its new agent loads the BPF programs
    others = [failed for failed in probe.failures() if not failed.error.startswith(last)]
    assert len(others) < len(testbed.nodes), probe.summary(began)  # the other nodes may lose one request each
    assert set(testbed.on_all("ls -d /sys/class/net/flannel* /sys/class/net/cni0 2>/dev/null || true").values()) == {""}
    testbed.run("verify").expect()
    testbed.change({"addons": {"cilium": {"replace_kube_proxy": True}}})
    testbed.run("up").expect(0, "is ready")
    assert set(testbed.on_all("nft list tables | grep kube-proxy || true").values()) == {""}
    testbed.require_converged()
    assert " scope site " in testbed.ssh("cp1", f"ip -4 -oneline address show to {testbed.spec.vip}")
    testbed.ssh("w1", "ip6tables --table nat --flush POSTROUTING")
    testbed.run("status").expect(7, "pods have no IPv6 egress")
    testbed.run("up").expect(0, "is ready")
    testbed.run("verify").expect()
