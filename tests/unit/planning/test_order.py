"""Reordering the inventory's hosts does not change the cluster."""

from dataclasses import replace
from pathlib import Path, PurePosixPath

from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.components.control_plane.etcd import initial_cluster
from kbootstrap.components.host.hosts_file import HOSTS_FILE
from kbootstrap.components.host.system import host
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.order import HostOrder
from kbootstrap.planning.order import RECORDED_ORDER, in_recorded_order
from kbootstrap.steps.block import Block
from tests.support.counting import Counted
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell

VIP = TOPOLOGIES["vip"]
NAMES = tuple(host.name for host in VIP.hosts)


@given(st.permutations(VIP.hosts))
def test_hosts_keep_their_recorded_order(hosts: list) -> None:
    seen = {name: Facts({RECORDED_ORDER: NAMES if name != "w1" else ()}) for name in NAMES}
    assert in_recorded_order(replace(VIP, hosts=tuple(hosts)), seen) == VIP


def test_a_new_host_keeps_its_inventory_position() -> None:
    cp1, cp2, cp3, *rest = VIP.hosts
    grown = replace(VIP, hosts=(cp3, cp2, cp1, *rest))
    found = in_recorded_order(
        grown, {"cp1": Facts({RECORDED_ORDER: ("cp1", "cp3", "w0")}), "cp2": Facts({RECORDED_ORDER: ()})}
    )
    assert [host.name for host in found.hosts[:3]] == ["cp1", "cp2", "cp3"]


def test_a_new_cluster_is_in_the_order_of_the_inventory() -> None:
    assert in_recorded_order(VIP, {name: Facts({RECORDED_ORDER: ()}) for name in NAMES}) == VIP


def test_the_recorded_order_is_scanned_a_constant_number_of_times() -> None:
    names = Counted(f"h{number}" for number in range(100))
    hosts = tuple(replace(VIP.hosts[0], name=name) for name in reversed(names))
    names.looks = 0
    found = in_recorded_order(replace(VIP, hosts=hosts), {"h0": Facts({RECORDED_ORDER: names})})
    assert [host.name for host in found.hosts] == list(names)
    assert names.looks < 5


def test_the_order_is_read_from_files_on_the_hosts(tmp_path: Path) -> None:
    block = next(step for step in host(ctx(VIP, "cp1")) if isinstance(step, Block) and step.path == HOSTS_FILE)
    (tmp_path / "hosts").write_text(
        f"127.0.0.1 localhost\n# BEGIN kbootstrap\n{block.content}# END kbootstrap\n9.9.9.9 x\n"
    )
    (tmp_path / "etcd").write_bytes(initial_cluster(VIP))
    paths = {name: PurePosixPath(tmp_path / name) for name in ("hosts", "etcd", "none")}
    for hosts, members, found in (("hosts", "etcd", NAMES), ("none", "etcd", NAMES[:3]), ("none", "none", ())):
        fact = HostOrder(paths[hosts], paths[members])
        assert fact.value(shell(fact.command).stdout) == found
