"""Services that are removed from a host when its roles or settings change."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from kbootstrap.components.daemons import DAEMONS
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS, cleanup, expected_units
from kbootstrap.components.node.flannel import UNIT as FLANNEL
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.sections.addons import Addons
from kbootstrap.pki import paths
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit
from tests.support.golden.contexts import TOPOLOGIES, ctx


def gone(of: Cluster, name: str) -> dict[str, RetiredUnit]:
    return {step.file.name: step for step in cleanup(ctx(of, name)) if isinstance(step, RetiredUnit)}


@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_no_required_unit_is_removed(topology: str) -> None:
    cluster = TOPOLOGIES[topology]
    for host in cluster.hosts:
        assert not gone(cluster, host.name).keys() & {*expected_units(cluster, host)}


def test_a_control_plane_that_becomes_a_worker_keeps_no_key_of_the_cluster() -> None:
    before = TOPOLOGIES["external-etcd"]
    after = replace(
        before,
        hosts=tuple(
            replace(host, roles=frozenset({Role.WORKER})) if host.name == "cp2" else host for host in before.hosts
        ),
    )
    assert not gone(before, "cp2").keys() & {*CONTROL_PLANE_UNITS}
    left = gone(after, "cp2")
    assert left.keys() >= {*CONTROL_PLANE_UNITS}
    secrets = {path for step in left.values() for path in step.others}
    assert secrets >= {paths.CA_KEY, paths.SERVICE_ACCOUNT_PRIVATE, paths.ENCRYPTION_CONFIG, ADMIN_CONF}


def test_cleanup_does_not_remove_members_or_nodes() -> None:
    others = {daemon.unit for daemon in DAEMONS if daemon.files is None}
    assert {"etcd.service", "kubelet.service", "containerd.service", "kube-proxy.service", FLANNEL} <= others


def test_network_policy_rules_are_removed_with_kube_router() -> None:
    with_it = TOPOLOGIES["addons"]
    without = replace(with_it, settings=with_it.settings.model_copy(update={"addons": Addons()}))
    title = "remove network policy rules"
    assert [title in titles(cleanup(ctx(of, "w1"))) for of in (with_it, without)] == [False, True]
    tier = TOPOLOGIES["load-balancers"]
    assert [title in titles(cleanup(ctx(tier, name))) for name in ("lb1", "w1")] == [False, True]


def titles(steps: Sequence[Step]) -> list[str]:
    return [step.title for step in steps if isinstance(step, Command)]
