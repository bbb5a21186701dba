"""Cilium from bare hosts to their reset, with and without kube-proxy; and the migration from flannel to it."""

import json
import sys
import time
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest

from kbootstrap.lab.spec import Options, standard
from tests.e2e import upstream
from tests.e2e.applications import deploy, everywhere
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory
from tests.e2e.drilling import REFUSED, require_passed
from tests.e2e.probe import probing
from tests.e2e.test_upgrade import PROBES, report, require_unnoticed
from tests.e2e.versions import NEWER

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
def bed(beds: BedFactory) -> Bed:
    before = [path.read_text() for path in MACHINE_WIDE]
    spec = standard(name=f"{PREFIX}cilium", subnet=IPv4Network("198.18.191.0/24"), workers=0)
    made = beds(spec, upstream.cilium(replace_kube_proxy=True) | SETTINGS)
    made.run("up", timeout=1200).expect(0, "is ready")
    assert [path.read_text() for path in MACHINE_WIDE] == before
    return made


def test_without_kube_proxy_it_is_verified_and_isolates_tenants(bed: Bed) -> None:
    image = bed.kubectl("-n kube-system get deployment coredns -o jsonpath='{.spec.template.spec.containers[0].image}'")
    bed.kubectl(f"-n bank run target --image={image} --port=1053 -- -dns.port=1053")
    bed.kubectl("-n bank wait --for=condition=Ready pod/target")
    bed.require_converged()
    assert set(bed.on_all("systemctl is-active kube-proxy || true").values()) == {"inactive"}
    found = json.loads(bed.run("verify", "--json").expect().out)
    bed.kubectl("-n bank delete pod target")  # it has no controller, so it would block drains
    isolation = [one for one in found["outcomes"] if one["suite"] in ("tenant-network", "policies")]
    assert [one["verdict"] for one in isolation] == ["passed"] * (len(bed.nodes) + 1), isolation


def test_up_repairs_what_an_agent_does_not(bed: Bed) -> None:
    bed.ssh("cp2", "rm /opt/cni/bin/cilium-cni")
    bed.ssh("cp3", "ip link delete cilium_vxlan")
    bed.run("status").expect(7, "Cilium's CNI plugin is missing", "an interface of Cilium is missing")
    bed.run("up").expect(0, "is ready")
    bed.run("status").expect()


def test_the_vip_is_not_the_source_of_connections(bed: Bed) -> None:
    found = bed.on_all("sed -n 's/^#define IPV4_DIRECT_ROUTING //p' /run/cilium/state/globals/node_config.h")
    sources = {name: IPv4Address(int(number).to_bytes(4, sys.byteorder)) for name, number in found.items()}
    assert sources == {name: host.address for name, host in bed.spec.hosts.items()}


def test_it_is_not_swapped(bed: Bed) -> None:
    for other in ("flannel", "none"):
        bed.write({"network": {"cni": other}, "addons": None})
        bed.run("up").expect(REFUSED, "restore the previous `cni`")
    bed.write({})


def test_a_power_cut(bed: Bed) -> None:
    require_passed(bed, "vip-holder-power-off")


def test_an_upgrade_fails_no_request(bed: Bed) -> None:
    done = bed.run("upgrade", "--to", NEWER, *PROBES, "--report", "upgrade.html", timeout=1500).expect()
    require_unnoticed(report(bed, done, "upgrade"))


def test_reset_leaves_nothing(bed: Bed) -> None:
    bed.run("reset", "--yes").expect()
    assert set(bed.on_all(TRACES).values()) == {""}


def test_pods_move_from_flannel_and_then_leave_kube_proxy(beds: BedFactory, tmp_path: Path) -> None:
    subnet, options = IPv4Network("198.18.192.0/24"), Options(dual_stack=True)
    bed = beds(standard(name=f"{PREFIX}to-cil", subnet=subnet, options=options, control_planes=1))
    bed.run("up").expect()
    deploy(bed)
    bed.write(upstream.cilium())
    bed.run("up").expect(REFUSED, "former_cni: flannel")
    bed.run("bundle", "create", "--out", "cilium.bundle", timeout=1200).expect()
    offline = replace(bed, environment={"KBOOTSTRAP_BUNDLE": "cilium.bundle", "XDG_CACHE_HOME": str(tmp_path)})
    stages = ({"network": {"former_cni": "flannel"}}, {"network": {"former_cni": None}})
    with probing(everywhere(bed)) as probe:
        began = time.monotonic()
        for stage in stages:
            bed.change(stage)
            offline.run("up", timeout=1200).expect(0, "is ready")
            bed.require_converged()
    bed.note(probe.summary(began))
    last = f"{bed.spec.hosts['w2'].address}:"  # its NodePorts time out while its new agent loads the BPF programs
    others = [failed for failed in probe.failures() if not failed.error.startswith(last)]
    assert len(others) < len(bed.nodes), probe.summary(began)  # the other nodes may lose one request each
    assert set(bed.on_all("ls -d /sys/class/net/flannel* /sys/class/net/cni0 2>/dev/null || true").values()) == {""}
    bed.run("verify").expect()
    bed.change({"addons": {"cilium": {"replace_kube_proxy": True}}})
    bed.run("up").expect(0, "is ready")
    assert set(bed.on_all("nft list tables | grep kube-proxy || true").values()) == {""}
    bed.require_converged()
    assert " scope site " in bed.ssh("cp1", f"ip -4 -oneline address show to {bed.spec.vip}")
    bed.ssh("w1", "ip6tables --table nat --flush POSTROUTING")
    bed.run("status").expect(7, "pods have no IPv6 egress")
    bed.run("up").expect(0, "is ready")
    bed.run("verify").expect()
