"""Moving etcd: role and host edits never bootstrap an empty cluster, and alarms are disarmed only when safe."""

from dataclasses import replace
from functools import partial
from itertools import combinations

import pytest

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.etcd.alarms import require_clearable_alarms
from kbootstrap.components.etcd.bootstrap import IN_USE, joining_hosts
from kbootstrap.components.etcd.leaving import leaving_members, require_no_move, require_same_cluster
from kbootstrap.components.etcd.members import HAS_DATA, STATUS, members
from kbootstrap.errors import CheckFailed, PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.guards import etcd as guard
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.policy.membership import Leaving
from tests.support.etcd_members import GOOD, World, listed, no_hosts, world
from tests.support.guards.stage import Stage
from tests.support.rollouts import ctx

SIX = ctx(6, 0)
ALL = tuple(host.name for host in SIX.hosts)
OLD, NEW = frozenset(ALL[:3]), frozenset(ALL[3:])


def etcd_on(*names: str, others: Role = Role.CONTROL_PLANE) -> Cluster:
    hosts = (replace(host, roles=frozenset({Role.ETCD if host.name in names else others})) for host in SIX.hosts)
    return replace(SIX, hosts=tuple(hosts))


MOVED = etcd_on(*NEW)


def changed(seen: dict[str, Facts], name: str, facts: Facts) -> dict[str, Facts]:
    return {**seen, name: seen[name].merged(facts)}


@pytest.mark.parametrize("others", [Role.CONTROL_PLANE, Role.WORKER, Role.LOAD_BALANCER])
def test_every_new_etcd_host_joins_whatever_the_roles_are(others: Role) -> None:
    for names in (names for count in (1, 3, 5) for names in combinations(ALL, count)):
        cluster = etcd_on(*names, others=others)
        seen = world().facts(cluster)
        assert joining_hosts(cluster, seen, ALL, no_hosts) == {*names} - OLD
        assert leaving_members(cluster, seen, ALL) == Leaving(healthy=OLD - {*names})


@pytest.mark.parametrize("cluster", [MOVED, ctx(3, 1)], ids=["other hosts", "emptied directories"])
def test_lost_data_does_not_bootstrap_an_empty_etcd(cluster: Cluster) -> None:
    with pytest.raises(PreflightFailed, match="would start a new, empty etcd") as caught:
        joining_hosts(cluster, World([listed(1)], set(), set()).facts(cluster), ALL, no_hosts)
    assert "kbootstrap restore" in str(caught.value.hint)


def test_nothing_starts_while_the_old_members_are_down() -> None:
    stopped = World(world().members, {*OLD}, set()).facts(MOVED)
    for decide in (partial(joining_hosts, read=no_hosts), leaving_members):
        with pytest.raises(CheckFailed, match="no quorum"):
            decide(MOVED, stopped, ALL)


def test_data_on_a_host_without_the_role_prevents_a_bootstrap() -> None:
    with pytest.raises(PreflightFailed, match="empty etcd"):
        joining_hosts(MOVED, World([], {"cp1"}, set(), founded=False).facts(MOVED), ALL, no_hosts)


def test_an_unreachable_host_is_not_assumed_empty() -> None:
    seen = World([], set(), set()).facts(MOVED)
    assert joining_hosts(MOVED, seen, ALL, no_hosts) == set()
    del seen["cp1"]
    with pytest.raises(PreflightFailed) as caught:
        joining_hosts(MOVED, seen, NEW, no_hosts)
    assert "cp1: is unreachable" in caught.value.problems[0].message


def test_workers_outside_the_limit_are_read_before_a_cluster_starts() -> None:
    def read(hosts, _facts):
        return {host.name: Facts({HAS_DATA: True, IN_USE: ()}) for host in hosts}

    cluster = etcd_on(*NEW, others=Role.WORKER)
    seen = {name: facts for name, facts in World([], set(), set()).facts(cluster).items() if name in NEW}
    with pytest.raises(PreflightFailed, match="empty etcd"):
        joining_hosts(cluster, seen, NEW, read)


def test_a_move_needs_all_of_its_hosts_or_none() -> None:
    with pytest.raises(PreflightFailed, match="also needs cp1, cp2, cp3"):
        leaving_members(MOVED, world().facts(MOVED), NEW)
    leaving_members(MOVED, world().facts(MOVED), ["w1"])


def test_failed_and_removed_members_leave_first() -> None:
    silent, removed = world(), world()
    silent.healthy.remove("cp3")
    removed.healthy.remove("cp3")
    del removed.members[2]
    for etcd in (silent, removed, world("cp3")):
        assert leaving_members(MOVED, etcd.facts(MOVED), ALL) == Leaving(OLD - {"cp3"}, frozenset({"cp3"}))
        assert joining_hosts(MOVED, etcd.facts(MOVED), ALL, no_hosts) == NEW


def test_a_removed_member_does_not_restart_with_its_old_data() -> None:
    three, etcd = ctx(3, 0), world()
    del etcd.members[2]
    with pytest.raises(PreflightFailed, match="not members"):
        joining_hosts(three, etcd.facts(three), ALL, no_hosts)


def test_other_commands_do_not_move_etcd() -> None:
    require_no_move(etcd_on(*OLD), world().facts(SIX))
    require_no_move(MOVED, World([], set(), set()).facts(SIX))
    with pytest.raises(PreflightFailed, match="not on the hosts that the inventory names"):
        require_no_move(MOVED, world().facts(SIX))


def test_two_clusters_are_refused() -> None:
    seen = changed(world().facts(MOVED), "cp4", Facts({STATUS: replace(GOOD, cluster=5)}))
    with pytest.raises(PreflightFailed, match="more than one etcd cluster"):
        require_same_cluster(MOVED, seen)


def test_apiservers_are_not_switched_to_another_cluster() -> None:
    def using(url: str) -> dict[str, Facts]:
        return changed(world().facts(MOVED), "cp1", Facts({kube_apiserver.FLAGS: {"etcd-servers": (url,)}}))

    require_same_cluster(MOVED, using("https://127.0.0.1:2379"))
    require_same_cluster(MOVED, using("https://198.18.0.99:2379,https://198.18.0.12:2379"))
    with pytest.raises(PreflightFailed, match=r"use etcd at 198\.18\.0\.99"):
        require_same_cluster(MOVED, using("https://198.18.0.99:2379"))


@pytest.mark.parametrize(("count", "leaves"), [(5, False), (6, True)])
def test_a_healthy_member_leaves_only_after_all_have_joined(
    count: int, leaves: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    removed: list[set[str]] = []
    monkeypatch.setattr(guard, "query_members", lambda *_: members(MOVED, world(count=count).facts(MOVED)))
    monkeypatch.setattr(guard, "remove_members", lambda _cluster, _hosts, names, _emit: removed.append(names))
    try:
        with guard.etcd_member_removed(Stage(MOVED).ctx("cp1")):
            pass
    except CheckFailed as error:
        assert "cp6" in error.message
    assert removed == ([{"cp1"}] if leaves else [])


@pytest.mark.parametrize(
    ("share", "alarms", "refused"),
    [(0.5, ("alarm:NOSPACE",), False), (0.99, ("alarm:NOSPACE",), True), (0.99, (), False), (1.5, (), True)],
)
def test_the_database_must_fit_into_the_quota(share: float, alarms: tuple[str, ...], refused: bool) -> None:
    three = ctx(3, 0)
    status = replace(GOOD, db_bytes=int(share * three.settings.etcd.quota_bytes), alarms=alarms)
    seen = changed(world().facts(three), "cp1", Facts({STATUS: status}))
    if not refused:
        require_clearable_alarms(three, {}, seen)
        return
    with pytest.raises(PreflightFailed) as caught:
        require_clearable_alarms(three, {}, seen)
    assert f"quota_bytes: {2 * status.db_bytes}" in str(caught.value.problems[0].hint)
