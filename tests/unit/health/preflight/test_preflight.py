"""Preflight findings: each possible problem with its host and remedy, and none on healthy hosts."""

from dataclasses import replace
from ipaddress import IPv4Interface, IPv4Network
from pathlib import Path, PurePosixPath
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.components.footprint import ALL_UNITS
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Fact
from kbootstrap.facts.network.neighbours import Neighbour
from kbootstrap.facts.network.ports import PODS, Listener, Listeners
from kbootstrap.facts.network.resolver import NameServers, Resolver, ResolverLists
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.disks import DiskSpace, FileSystem
from kbootstrap.facts.system.identity import Interface, Route
from kbootstrap.facts.system.services import Service
from kbootstrap.facts.system.swap import SwapAtBoot
from kbootstrap.health.preflight.checks import preflight_facts, require_preflight
from kbootstrap.health.preflight.clocks import Clock, consensus
from kbootstrap.health.preflight.disks import REQUIREMENTS
from kbootstrap.health.preflight.machine import _module_guard, check_machine
from kbootstrap.health.preflight.network import check_network, check_reserved_addresses, network_facts
from kbootstrap.health.preflight.software import (
    AT_BOOT,
    CONTAINERD_DATA,
    IN_CONTAINER,
    IS_MANAGED,
    NGINX_IN_USE,
    RUNNING,
    STATIC_PODS,
)
from kbootstrap.layouts.setup import IS_FOREIGN
from kbootstrap.model.sections.network import Network
from kbootstrap.model.sections.settings import Endpoint, HostPreparation, Kubelet, KubeProxy, Settings
from kbootstrap.shell import Script
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.local_host import read_here, shell
from tests.support.preflight_facts import (
    CLUSTER,
    FREE_SPACE,
    GB,
    VIP,
    cluster,
    errors_of,
    facts,
    findings,
    host_facts,
    initial_facts,
    warnings,
)


def warnings_of(name: str, changed: dict[Fact[Any], object] | None = None, **identity: Any) -> list[Problem]:
    return warnings(CLUSTER, initial_facts(CLUSTER, **{name: host_facts(CLUSTER, name, changed, **identity)}))


def test_healthy_hosts_pass() -> None:
    assert findings(CLUSTER, initial_facts(CLUSTER)) == []
    assert warnings(CLUSTER, initial_facts(CLUSTER)) == []
    require_preflight(CLUSTER, initial_facts(CLUSTER), ignore)


def test_findings_of_all_hosts_are_reported_at_once() -> None:
    bad = initial_facts(
        CLUSTER, cp2=host_facts(CLUSTER, "cp2", arch="riscv64"), w1=host_facts(CLUSTER, "w1", has_systemd=False)
    )
    with pytest.raises(PreflightFailed) as caught:
        require_preflight(CLUSTER, bad, ignore)
    assert [problem.where for problem in caught.value.problems] == ["cp2", "w1"]
    assert all(problem.hint for problem in caught.value.problems)


@pytest.mark.parametrize(
    ("identity", "words"),
    [
        ({"arch": "armv7l"}, "architecture is armv7l"),
        ({"os": "fedora", "os_version": "42", "missing_tools": ("apt-get",)}, "runs fedora 42, which has no apt"),
        ({"has_systemd": False}, "systemd"),
        ({"missing_tools": ("tar", "modprobe")}, "lacks modprobe, tar"),
        ({"kernel": "4.19.0-27-amd64"}, "older than 5.13"),
        ({"kernel": "5.10.0-30-amd64"}, "kube-proxy's nftables mode"),
        ({"cgroup_version": 1}, "runs cgroup v1"),
        ({"memory_bytes": 500 * 10**6}, "has 500 MB of memory"),
        ({"swap_bytes": 2 * GB}, "has swap enabled (2000 MB)"),
    ],
)
def test_machines_that_fail_preflight(identity: dict[str, Any], words: str) -> None:
    [problem] = errors_of("w1", **identity)
    assert problem.message.startswith("w1: ")
    assert words in problem.message
    assert problem.hint


@pytest.mark.parametrize(
    ("identity", "words"),
    [
        ({"os": "debian", "os_version": "11"}, "runs debian 11, which is not supported"),
        ({"os": "linuxmint", "os_version": "22"}, "not supported"),
        ({"os": "ubuntu", "os_version": "20.04"}, "not supported"),
        ({"memory_bytes": 10**9}, "1000 MB of memory"),
        ({"cpus": 1}, "has 1 CPU"),
    ],
)
def test_machines_that_get_a_warning(identity: dict[str, Any], words: str) -> None:
    assert errors_of("cp1", **identity) == []
    assert words in " ".join(problem.message for problem in warnings_of("cp1", **identity))


@pytest.mark.parametrize(("os", "version"), [("debian", "13"), ("ubuntu", "24.04"), ("ubuntu", "22.04")])
def test_tested_systems(os: str, version: str) -> None:
    assert warnings_of("cp1", os=os, os_version=version) == []


def test_the_remedy_of_a_missing_tool_names_its_package() -> None:
    [problem] = errors_of("w1", missing_tools=("modprobe", "tar"))
    assert problem.hint == "on the host: apt-get install kmod tar"


def test_swap_that_comes_back_with_the_next_boot() -> None:
    """A host with a running kubelet must not be rejected for it."""
    later: dict[Fact[Any], object] = {SwapAtBoot(): ("/etc/fstab", "zramswap.service")}
    [problem] = errors_of("w1", later)
    assert "will enable swap at the next boot (/etc/fstab, zramswap.service)" in problem.message
    assert (problem.hint or "").endswith("systemctl mask swap.target zramswap.service")
    assert errors_of("w1", later | {IS_MANAGED: True}) == []
    assert len(warnings_of("w1", later | {IS_MANAGED: True})) == 1
    ctx = cluster(Settings(host=HostPreparation(swap="disable")))
    assert findings(ctx, initial_facts(ctx, w1=host_facts(ctx, "w1", later))) == []


@pytest.mark.parametrize(("swap", "refused"), [("refuse", True), ("disable", True), ("allow", False)])
def test_a_container_is_never_told_to_turn_off_the_machines_swap(swap: Any, refused: bool) -> None:
    ctx = cluster(Settings(host=HostPreparation(swap=swap)))
    found = check_machine(ctx, ctx.host("w1"), host_facts(ctx, "w1", {IN_CONTAINER: True}, swap_bytes=GB).facts)
    assert [(one.hint, one.fatal) for one in found] == [("set host: {swap: allow}", True)] * refused


def test_a_container_needs_br_netfilter_loaded(tmp_path: Path) -> None:
    guard = _module_guard("br_netfilter")
    command = guard.command.replace("/proc/sys/net", str(tmp_path)).replace("/run/systemd", str(tmp_path))
    local = Succeeds(Script(command.replace("modprobe", "true")))
    for created, passes in (("nothing", True), ("container", False), ("bridge", True)):
        (tmp_path / created).mkdir()
        assert read_here(local)[local] is passes
    [problem] = errors_of("w1", {guard: False, IN_CONTAINER: True})
    assert "on the machine that runs the container: modprobe br_netfilter" in (problem.hint or "")
    assert errors_of("w1", {guard: False, IN_CONTAINER: True, IS_MANAGED: True}) == []


def test_settings_that_make_a_machine_pass() -> None:
    lenient = Settings(
        kubelet=Kubelet(config={"failCgroupV1": False}),
        kube_proxy=KubeProxy(mode="iptables"),
        host=HostPreparation(swap="disable"),
    )
    ctx = cluster(lenient)
    old = host_facts(ctx, "w1", cgroup_version=1, kernel="5.4.0", swap_bytes=GB)
    assert findings(ctx, initial_facts(ctx, w1=old)) == []


def test_a_kernel_without_a_module() -> None:
    ctx = cluster(Settings(kube_proxy=KubeProxy(mode="ipvs")))
    [guard] = [
        fact
        for fact in preflight_facts(ctx, ctx.host("w1"))
        if isinstance(fact, Succeeds) and fact.command.endswith(" ip_vs")
    ]
    [problem] = findings(ctx, initial_facts(ctx, w1=host_facts(ctx, "w1", {guard: False})))
    assert "no ip_vs" in problem.message


def test_a_full_disk_names_mount_free_and_needed() -> None:
    full = FileSystem("/var", 10 * GB, 80 * 10**6, 100_000, read_only=False, occupied=False)
    paths = ("/var/lib/containerd", "/var/lib/kubelet", "/var/lib/etcd", "/var/log", "/var/lib/kbootstrap")
    [problem] = errors_of("cp2", {DiskSpace(PurePosixPath(path)): full for path in paths})
    assert problem.message.startswith("cp2: /var has 80 MB free; 1705 MB are needed")
    assert "/var/lib/etcd 500 MB" in problem.message


def test_an_installed_part_needs_less_free_space() -> None:
    used = FileSystem("/var/lib/etcd", 10 * GB, 100 * 10**6, 100_000, read_only=False, occupied=True)
    assert errors_of("cp2", {DiskSpace(PurePosixPath("/var/lib/etcd")): used}) == []


def test_a_full_disk_is_rejected_even_after_installation() -> None:
    used = FileSystem("/var/lib/etcd", 10 * GB, 0, 100_000, read_only=False, occupied=True)
    [problem] = errors_of("cp2", {DiskSpace(PurePosixPath("/var/lib/etcd")): used})
    assert "/var/lib/etcd has 0 MB free" in problem.message


def test_read_only_and_out_of_inodes() -> None:
    path = DiskSpace(PurePosixPath("/opt/kbootstrap"))
    [problem] = errors_of("w1", {path: replace(FREE_SPACE, mount="/opt", read_only=True)})
    assert "/opt is mounted read-only" in problem.message
    [problem] = errors_of("w1", {path: replace(FREE_SPACE, mount="/opt", free_inodes=3)})
    assert "/opt has 3 free inodes" in problem.message


def test_an_unreadable_disk_is_no_finding() -> None:
    assert errors_of("w1", {DiskSpace(REQUIREMENTS[0].path): FileSystem("", 0, 0, None, False, False)}) == []


def test_a_wrong_address_names_the_right_ones() -> None:
    [problem] = errors_of("w1", interfaces=(Interface("eth0", 1500, (IPv4Interface("10.1.2.3/24"),)),))
    assert "no interface with its address 198.18.0.21; it has 10.1.2.3 (eth0)" in problem.message


def test_a_vip_outside_the_subnet() -> None:
    small = Interface("eth0", 1500, (IPv4Interface("198.18.0.11/28"),))
    [problem] = errors_of("cp1", interfaces=(small,))
    assert "the VIP 198.18.0.100 is outside the subnet of eth0 (198.18.0.0/28)" in problem.message


def test_the_broadcast_address_of_the_real_subnet_is_reported_once() -> None:
    pools = {"metallb": {"pools": {"a": {"addresses": ["198.18.0.112/28"]}}}}
    wanted = cluster(Settings.model_validate({"endpoint": {"vip": "198.18.0.0"}, "addons": pools}))
    small = Interface("eth0", 1500, (IPv4Interface("198.18.0.11/25"), IPv4Interface("198.18.0.0/32")))
    seen = {name: facts(wanted, wanted.host(name), interfaces=(small,)) for name in ("cp1", "cp2")}
    vip, pool = check_reserved_addresses(wanted, seen)
    assert "the VIP has the network address 198.18.0.0 of 198.18.0.0/25" in vip.message
    assert "the pool a has the broadcast address 198.18.0.127 of 198.18.0.0/25" in pool.message
    assert pool.hint == "write 198.18.0.112-198.18.0.126"


def test_a_route_shadowed_by_the_pod_or_service_cidr() -> None:
    """A route that is wider than the CIDR is not a finding: the more specific route wins."""
    identity = {"routes": tuple(Route(IPv4Network(f"{net}"), "tun0") for net in ("10.96.128.0/20", "10.0.0.0/8"))}
    [problem] = warnings_of("w1", **identity)
    assert (
        "will no longer reach 10.96.128.0/20 (tun0): that is inside the services CIDR 10.96.0.0/16" in problem.message
    )
    assert errors_of("w1", **identity) == []
    assert warnings_of("w1", {IS_MANAGED: True}, **identity) == []
    assert warnings_of("w1", routes=(Route(IPv4Network("10.244.7.0/24"), "cni0"),)) == []


def test_a_route_shadowed_after_a_pod_cidr_migration() -> None:
    wanted = {"pods": "10.200.0.0/16", "former_pods": ["10.244.0.0/16"]}
    moving = cluster(Settings.model_validate({"network": wanted}))
    routes = tuple(
        Route(IPv4Network(net), name) for net, name in (("10.200.3.0/24", "tun0"), ("10.200.4.0/24", "cni0"))
    )
    host = moving.host("w1")
    [found] = check_network(moving, host, facts(moving, host, {IS_MANAGED: True}, routes=routes))
    assert "will no longer reach 10.200.3.0/24 (tun0)" in found.message
    assert not found.fatal


def neighbour(name: str) -> Neighbour:
    [fact] = (fact for fact in network_facts(CLUSTER, CLUSTER.host(name)) if isinstance(fact, Neighbour))
    return fact


def test_a_vip_held_by_another_machine() -> None:
    [problem] = errors_of("cp1", {neighbour("cp1"): "06:9b:10:59:5c:49"})
    assert "another machine (06:9b:10:59:5c:49) responds for the VIP 198.18.0.100" in problem.message
    assert "{endpoint: {mode: local}}" in str(problem.hint)


def test_a_vip_held_by_the_cluster_passes() -> None:
    holder = host_facts(
        CLUSTER,
        "cp2",
        interfaces=(Interface("eth0", 1500, (IPv4Interface("198.18.0.12/24"), IPv4Interface(f"{VIP}/32"))),),
    )
    asks = host_facts(CLUSTER, "cp1", {neighbour("cp1"): "06:9b:10:59:5c:49"})
    assert findings(CLUSTER, initial_facts(CLUSTER, cp1=asks, cp2=holder)) == []


def test_a_vip_taken_by_the_cluster_during_the_check_passes() -> None:
    mac = "06:9b:10:59:5c:49"
    taker = host_facts(CLUSTER, "cp2", interfaces=(Interface("eth0", 1500, (IPv4Interface("198.18.0.12/24"),), mac),))
    asks = host_facts(CLUSTER, "cp1", {neighbour("cp1"): mac})
    assert findings(CLUSTER, initial_facts(CLUSTER, cp1=asks, cp2=taker)) == []


def test_a_vip_is_not_checked_if_its_holder_may_be_unread() -> None:
    some = initial_facts(CLUSTER, cp1=host_facts(CLUSTER, "cp1", {neighbour("cp1"): "06:9b:10:59:5c:49"}))
    del some["cp3"]
    assert findings(CLUSTER, some) == []


def test_a_cluster_without_a_vip_reads_no_neighbors() -> None:
    ctx = cluster(Settings(endpoint=Endpoint()))
    assert findings(ctx, initial_facts(ctx)) == []


def test_cloned_machines() -> None:
    same: dict[str, Any] = {"machine_id": "a" * 32, "hostname": "debian"}
    bad = initial_facts(CLUSTER, cp1=host_facts(CLUSTER, "cp1", **same), w1=host_facts(CLUSTER, "w1", **same))
    assert [problem.message for problem in findings(CLUSTER, bad)] == [
        f"cp1: has the same machine-id ({'a' * 32}) as w1",
        f"w1: has the same machine-id ({'a' * 32}) as cp1",
    ]
    assert len(warnings(CLUSTER, bad)) == 2


def foreign(port: int, process: str = "haproxy", unit: str = "haproxy.service", protocol: str = "tcp") -> Listener:
    return Listener(protocol, "0.0.0.0", port, process, 4711, unit)


def test_a_port_that_is_taken_names_its_process() -> None:
    [problem] = errors_of("cp1", {Listeners(): (foreign(6443),)})
    assert problem.message == (
        "cp1: tcp port 6443, needed for the API, is in use by haproxy (pid 4711, haproxy.service)"
    )
    assert problem.hint is not None
    assert "systemctl disable --now haproxy.service" in problem.hint


def test_no_hint_suggests_stopping_the_ssh_server() -> None:
    [problem] = errors_of("cp1", {Listeners(): (foreign(6443, "python3", "ssh.service"),)})
    assert problem.hint == "on the host: stop it (kill 4711), or move it to another port"


@pytest.mark.parametrize(
    "listener",
    [
        foreign(6443, "kube-apiserver", "kube-apiserver.service"),
        foreign(6443, "nginx", "kube-endpoint-nginx.service"),
        foreign(8080),
        foreign(6443, protocol="udp"),
        Listener("udp", "0.0.0.0", 8472, "", 0, ""),
    ],
)
def test_listeners_that_do_not_conflict(listener: Listener) -> None:
    assert errors_of("cp1", {Listeners(): (listener,)}) == []


def test_pods_on_a_managed_host_do_not_conflict() -> None:
    pod: dict[Fact[Any], object] = {Listeners(): (foreign(6443, "traefik", PODS),)}
    assert errors_of("cp1", pod | {IS_MANAGED: True}) == []
    assert len(errors_of("cp1", pod)) == 1  # containers outlive their containerd


def test_a_daemon_in_a_crash_loop_does_not_block_its_repair() -> None:
    ownerless: dict[Fact[Any], object] = {Listeners(): (Listener("tcp", "0.0.0.0", 2379, "", 0, ""),)}
    assert errors_of("cp1", ownerless | {IS_MANAGED: True}) == []
    assert len(warnings_of("cp1", ownerless | {IS_MANAGED: True})) == 1
    [problem] = errors_of("cp1", ownerless)
    assert problem.hint == "on the host: find it (ss -ltnp sport = :2379) and stop it, or move it to another port"


def test_a_web_server_that_an_upgrade_has_enabled_is_turned_off() -> None:
    ctx = TOPOLOGIES["applications"]
    listening: dict[Fact[Any], object] = {Listeners(): (foreign(80, "nginx", "nginx.service"),), IS_MANAGED: True}
    for in_use, expected in ((True, 1), (False, 0)):
        changed = listening | {NGINX_IN_USE: in_use}
        assert len(findings(ctx, initial_facts(ctx, lb1=host_facts(ctx, "lb1", changed)))) == expected


@pytest.mark.parametrize("path", ["/var/lib/dpkg", "/opt/kbootstrap"])
def test_noexec_mounts(path: str) -> None:
    """Scripts of packages matter only as long as a package is missing."""
    mounted: dict[Fact[Any], object] = {
        DiskSpace(PurePosixPath(path)): replace(FREE_SPACE, mount="/some", no_exec=True)
    }
    [problem] = errors_of("w1", mounted | {InstalledPackages(): {}})
    assert "/some is mounted noexec" in problem.message
    assert "mount -o remount,exec /some" in (problem.hint or "")
    assert len(errors_of("w1", mounted)) == (path != "/var/lib/dpkg")


def test_another_kubernetes_that_comes_back_with_the_next_boot() -> None:
    stopped: dict[Fact[Any], object] = {AT_BOOT: ("k3s.service",)}
    [problem] = errors_of("w1", stopped)
    assert "k3s.service is stopped, but would start at the next boot" in problem.message
    assert "systemctl disable k3s.service" in (problem.hint or "")
    assert errors_of("w1", stopped | {IS_MANAGED: True}) == []


def test_images_of_a_containerd_that_is_stopped() -> None:
    left: dict[Fact[Any], object] = {CONTAINERD_DATA: replace(FREE_SPACE, occupied=True)}
    [problem] = warnings_of("w1", left)
    assert "images and containers of another containerd in /var/lib/containerd" in problem.message
    assert warnings_of("w1", left | {IS_MANAGED: True}) == []


def test_required_ports_depend_on_the_role() -> None:
    assert errors_of("w1", {Listeners(): (foreign(6443), foreign(2379))}) == []
    assert len(errors_of("w1", {Listeners(): (foreign(10250), foreign(8472, protocol="udp"))})) == 2


def test_a_listener_on_two_families_is_one_finding() -> None:
    assert len(errors_of("cp1", {Listeners(): (foreign(6443), replace(foreign(6443), address="::"))})) == 1


def running(*services: Service) -> dict[Fact[Any], object]:
    return {RUNNING: (*services, Service("chrony.service", managed=False))}


@pytest.mark.parametrize("unit", ["kubelet.service", "containerd.service", "etcd.service", "k3s.service"])
def test_another_installation_is_refused(unit: str) -> None:
    [problem] = errors_of("cp1", running(Service(unit, managed=False)))
    assert f"already runs {unit}" in problem.message


def test_our_own_services_do_not_conflict() -> None:
    everything = running(*(Service(unit, managed=True) for unit in ALL_UNITS))
    assert errors_of("cp1", everything) == []
    assert warnings_of("cp1", everything) == []


def test_an_nginx_in_use_is_refused() -> None:
    theirs = running(Service("nginx.service", managed=False))
    assert len(errors_of("cp1", theirs)) == 1
    assert errors_of("w1", theirs) == []
    assert errors_of("cp1", theirs | {IS_MANAGED: True}) == []


def test_kubeadm_is_recognized() -> None:
    [problem] = errors_of("cp1", {STATIC_PODS: True})
    assert "static pods" in problem.message


def test_kubeadm_reset_is_never_advised_on_a_host_of_the_cluster() -> None:
    assert errors_of("cp1", {STATIC_PODS: True, IS_MANAGED: True}) == []


@pytest.mark.parametrize(("name", "found"), [("kube-apiserver.yaml", True), ("etcd.yaml", True), ("agent.yaml", False)])
def test_static_pods_of_users_are_not_another_kubernetes(name: str, found: bool, tmp_path: Path) -> None:
    (tmp_path / name).touch()
    assert shell(STATIC_PODS.command.replace("/etc/kubernetes/manifests", str(tmp_path))).ok is found


@pytest.mark.parametrize(
    ("changed", "words"),
    [
        ({RUNNING: ()}, "no time service"),
    ],
)
def test_other_software_that_gets_a_warning(changed: dict[Fact[Any], object], words: str) -> None:
    assert errors_of("w1", changed) == []
    assert words in " ".join(problem.message for problem in warnings_of("w1", changed))


def test_docker_conflicts_with_a_user_provided_cni() -> None:
    docker = running(Service("docker.service", managed=False))
    assert warnings_of("w1", docker) == []
    ctx = cluster(Settings(network=Network(cni="none")))
    [problem] = warnings(ctx, initial_facts(ctx, w1=host_facts(ctx, "w1", docker)))
    assert "Docker" in problem.message


def test_a_container_needs_no_time_service() -> None:
    assert warnings_of("w1", {RUNNING: (), IN_CONTAINER: True}) == []


def test_clock_skew_is_reported_with_its_offset() -> None:
    [problem] = findings(CLUSTER, initial_facts(CLUSTER, cp2=host_facts(CLUSTER, "cp2", offset=600.0)))
    assert problem.message == "cp2: its clock is 10 min ahead of the other hosts'; 1 s are allowed"
    assert problem.hint is not None
    assert "chrony" in problem.hint


def test_clocks_that_agree_with_each_other_and_not_with_this_machine() -> None:
    ahead = {host.name: host_facts(CLUSTER, host.name, offset=3600.0) for host in CLUSTER.hosts}
    assert findings(CLUSTER, ahead) == []
    assert "1.0 h" in warnings(CLUSTER, ahead)[0].message or "60 min" in warnings(CLUSTER, ahead)[0].message
    behind = {host.name: host_facts(CLUSTER, host.name, offset=-3600.0) for host in CLUSTER.hosts}
    assert "certificates issued here would not be valid there yet" in findings(CLUSTER, behind)[0].message


def test_clock_skew_within_the_measurement_error_passes() -> None:
    for offset, expected in ((3.0, 0), (600.0, 1)):
        slow = replace(host_facts(CLUSTER, "cp2", offset=offset), clock_error=2.5)
        assert len(findings(CLUSTER, initial_facts(CLUSTER, cp2=slow))) == expected


@given(
    good=st.lists(st.floats(-0.5, 0.5), min_size=3, max_size=9),
    bad=st.lists(st.one_of(st.floats(-9999, -3), st.floats(3, 9999)), max_size=2),
)
def test_the_majority_clock_is_the_reference(good: list[float], bad: list[float]) -> None:
    found = consensus([Clock(offset) for offset in (*good, *bad)], allowed=1.0)
    assert -0.5 <= found.offset <= 0.5


def test_a_tie_goes_to_the_clock_closest_to_this_machine() -> None:
    ours, other = Clock(0.1), Clock(600.0)
    assert consensus([ours, other], allowed=1.0) == consensus([other, ours], allowed=1.0) == ours


def test_clocks_of_many_hosts_are_not_all_compared_with_each_other() -> None:
    read = 0

    class Watched(Clock):
        @property
        def offset(self) -> float:  # type: ignore[override]
            nonlocal read
            read += 1
            return 0.0

    watched = [object.__new__(Watched) for _ in range(500)]
    assert consensus(watched, allowed=1.0) is watched[250]
    assert read < 500 * 50


LOOPBACK = ResolverLists(NameServers(("127.0.0.1",)))


def answers_at(address: str) -> tuple[Listener, ...]:
    return (Listener("udp", address, 53, "unbound", 4711, "unbound.service"),)


@pytest.mark.parametrize(
    ("lists", "listeners", "warned"),
    [
        (LOOPBACK, answers_at("127.0.0.1"), True),
        (ResolverLists(NameServers(("2a01::1",))), (), True),
        (LOOPBACK, answers_at("0.0.0.0"), False),
        (LOOPBACK, answers_at("198.18.0.21"), False),
        (replace(LOOPBACK, upstreams=("10.0.0.2",)), answers_at("127.0.0.1"), False),
        (ResolverLists(), (), False),
    ],
)
def test_a_resolver_that_pods_cannot_reach(lists: ResolverLists, listeners: tuple[Listener, ...], warned: bool) -> None:
    """A host without a name server resolves nothing itself, so it is not reported."""
    found = warnings_of("w1", {Resolver(): lists, Listeners(): listeners})
    assert ["will not resolve names outside the cluster" in problem.message for problem in found] == [True] * warned


def test_following_the_resolver_hint_clears_the_warning() -> None:
    """Setting the pods' resolver file suppresses the warning, which shows that the key in the hint works."""
    [warning] = warnings_of("w1", {Resolver(): LOOPBACK})
    assert "kubelet: {config: {resolvConf: PATH}}" in str(warning.hint)
    notes = cluster(Settings(endpoint=Endpoint(vip=VIP), kubelet=Kubelet(config={"resolvConf": "/etc/pods.conf"})))
    assert warnings(notes, initial_facts(notes, w1=host_facts(notes, "w1", {Resolver(): LOOPBACK}))) == []


def test_a_host_of_kubeadm_gets_no_advice_to_stop_its_cluster() -> None:
    [problem] = errors_of("cp1", {IS_FOREIGN: True, STATIC_PODS: True})
    assert "inventory discover" in problem.hint
    assert "kubeadm reset" not in problem.hint
