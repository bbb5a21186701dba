import dataclasses
from pathlib import Path

from kbootstrap.components.host.packages import wanted_packages
from kbootstrap.components.host.system import MODULES_FILE, SWAP_MARKER, host, modules
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.steps.block import Block
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Absent
from kbootstrap.steps.sysctl import Sysctls
from tests.support.golden.contexts import TOPOLOGIES, cluster, ctx, hosts
from tests.support.host_settings import VIP, with_settings
from tests.support.local_host import shell

LOCAL_IPVS = TOPOLOGIES["local"]
EXTERNAL_ETCD = TOPOLOGIES["external-etcd"]


def sysctls(of: Cluster, name: str) -> dict[str, str]:
    return next(dict(step.values) for step in host(ctx(of, name)) if isinstance(step, Sysctls))


def titles(of: Cluster, name: str) -> list[str]:
    return [step.title for step in host(ctx(of, name)) if isinstance(step, Command)]


def test_only_vip_hosts_bind_nonlocal_addresses() -> None:
    assert sysctls(VIP, "cp1")["net.ipv4.ip_nonlocal_bind"] == "1"
    assert "net.ipv4.ip_nonlocal_bind" not in sysctls(VIP, "w1")
    assert "net.ipv4.ip_nonlocal_bind" not in sysctls(LOCAL_IPVS, "cp1")


def test_etcd_only_hosts_do_not_forward_packets() -> None:
    assert set(sysctls(EXTERNAL_ETCD, "etcd1")) == {"net.ipv4.tcp_thin_linear_timeouts"}
    assert "net.ipv4.tcp_thin_linear_timeouts" not in sysctls(EXTERNAL_ETCD, "cp1")
    assert modules(EXTERNAL_ETCD, EXTERNAL_ETCD.host("etcd1")) == ()
    assert wanted_packages(EXTERNAL_ETCD, EXTERNAL_ETCD.host("etcd1")) == ("ca-certificates", "curl", "dbus", "python3")


def test_inventory_sysctls_override_defaults() -> None:
    changed = with_settings(VIP, {"host": {"sysctls": {"kernel.panic": "60", "vm.swappiness": "1"}}})
    assert sysctls(changed, "w1")["kernel.panic"] == "60"
    assert sysctls(changed, "w1")["vm.swappiness"] == "1"


def test_ipvs_needs_modules_and_tools() -> None:
    assert "ip_vs" in modules(LOCAL_IPVS, LOCAL_IPVS.host("w1"))
    assert {"ipset", "ipvsadm"} <= set(wanted_packages(LOCAL_IPVS, LOCAL_IPVS.host("w1")))
    assert "ip_vs" not in modules(VIP, VIP.host("w1"))


def test_proxy_packages_follow_the_endpoint_mode() -> None:
    def has(of: Cluster, name: str, package: str) -> bool:
        return package in wanted_packages(of, of.host(name))

    assert has(VIP, "cp1", "nginx")
    assert has(VIP, "cp1", "keepalived")
    assert not has(VIP, "w1", "nginx")
    assert has(LOCAL_IPVS, "w1", "nginx")
    assert not has(LOCAL_IPVS, "cp1", "keepalived")
    assert not has(TOPOLOGIES["external-endpoint"], "cp1", "libnginx-mod-stream")


def test_the_hosts_file_can_be_left_unmanaged() -> None:
    ours = [step for step in host(ctx(VIP, "w1")) if isinstance(step, Block)]
    assert ours[0].content.splitlines()[0] == "198.18.0.11 cp1"
    theirs = with_settings(VIP, {"host": {"manage_hosts_file": False}})
    assert [step.content for step in host(ctx(theirs, "w1")) if isinstance(step, Block)] == [""]


def test_swap_is_turned_off_only_where_that_is_wanted() -> None:
    assert "turn swap off" in titles(LOCAL_IPVS, "w1")
    assert "turn swap off" not in titles(VIP, "w1")
    allowed = with_settings(VIP, {"host": {"swap": "allow"}})
    assert "turn swap off" not in titles(allowed, "w1")


def test_swap_is_enabled_only_if_kbootstrap_disabled_it(tmp_path: Path) -> None:
    mark, calls = tmp_path / "mark", tmp_path / "calls"
    stubs = f'swapoff() {{ :; }}\nsystemctl() {{ echo "$*" >>{calls}; }}\n'

    def runs(swap: str) -> bool:
        steps = host(ctx(with_settings(VIP, {"host": {"swap": swap}}), "w1"))
        step = next(step for step in steps if isinstance(step, Command) and "swap" in step.title)
        if shell(stubs + step.unless.replace(str(SWAP_MARKER), str(mark))).ok:
            return False
        assert shell(stubs + step.script.replace(str(SWAP_MARKER), str(mark)), "-eu").ok
        return True

    assert not runs("allow")
    assert runs("disable")
    assert runs("allow")
    assert "unmask --quiet swap.target" in calls.read_text()
    assert not runs("allow")


def test_modules_that_no_daemon_needs_are_not_loaded_at_boot() -> None:
    assert Absent(MODULES_FILE) in host(ctx(TOPOLOGIES["load-balancers"], "lb1"))
    assert Absent(MODULES_FILE) not in host(ctx(TOPOLOGIES["lvs-dr"], "lb1"))


def test_only_inventory_sysctls_are_restored() -> None:
    """Other software may rely on a node's sysctls, such as packet forwarding."""
    changed = with_settings(VIP, {"host": {"sysctls": {"net.ipv4.ip_forward": "1", "vm.swappiness": "1"}}})
    (step,) = (step for step in host(ctx(changed, "w1")) if isinstance(step, Sysctls))
    assert step.restore_on_removal == {"vm.swappiness"}


def test_package_names_are_sorted_and_unique() -> None:
    everything = cluster(hosts("a", 1, 1, frozenset(Role)), {"endpoint": {"mode": "vip", "vip": "198.18.0.9"}})
    names = wanted_packages(everything, everything.hosts[0])
    assert list(names) == sorted(set(names))


def test_hosts_of_a_large_cluster_have_a_larger_arp_table() -> None:
    more = (dataclasses.replace(VIP.host("w1"), name=f"more{number}") for number in range(250))
    large = dataclasses.replace(VIP, hosts=(*VIP.hosts, *more))
    assert sysctls(large, "cp1")["net.ipv4.neigh.default.gc_thresh3"] == "32768"
    assert "net.ipv4.neigh.default.gc_thresh3" not in sysctls(VIP, "cp1")
