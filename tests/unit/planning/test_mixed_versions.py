"""The versions that a plan gives each host while versions are mixed."""

from dataclasses import replace

import pytest

from kbootstrap.components.service import ServiceFile
from kbootstrap.errors import PreflightFailed
from kbootstrap.model.policy import skew
from kbootstrap.model.versions import Version
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.planning.mixed_versions import require_version_in_use, with_versions
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.versions import rollout_stages
from tests.support.golden import contexts
from tests.support.rollouts import ctx, everywhere, rollout

OLD, NEW = Version(1, 36, 4), Version(1, 37, 1)
CLUSTER = ctx(3, 2)


@pytest.mark.parametrize(("playbook", "origin", "target"), [("upgrade", OLD, NEW), ("downgrade", NEW, OLD)])
@pytest.mark.parametrize("named", [OLD, NEW])
def test_any_host_is_replaced_within_the_skew_policy(
    playbook: str, origin: Version, target: Version, named: Version
) -> None:
    start = everywhere(CLUSTER, origin)
    for stage in rollout_stages(start, rollout(CLUSTER, builtin_playbook(playbook), start, target), target):
        for lost in start:
            left = {name: parts for name, parts in stage.installed.items() if name != lost}
            kept = with_versions(replace(CLUSTER, kubernetes=named), left, {}).kept_versions
            after = {name: {part: kept[name][part] for part in start[name]} for name in start}
            assert (skew.violations(after), {name: after[name] for name in left}) == ([], left)


def test_a_new_kubelet_suits_the_apiserver_of_an_unreachable_host() -> None:
    linked = {name: {skew.APISERVER: NEW} for name in ("cp1", "cp2")}
    assert with_versions(CLUSTER, linked, {"cp3": OLD}).kept_versions["w1"]["kubelet"] == OLD


def test_each_member_has_the_flags_of_its_etcd_and_a_new_one_is_as_old_as_the_oldest() -> None:
    linked = {"cp1": {"etcd": Version(3, 6, 18)}, "cp2": {"etcd": Version(3, 5, 24)}}
    cluster = with_versions(contexts.TOPOLOGIES["vip"], linked, {})
    assert release_of(cluster).etcd == release_of(cluster, "cp3").ref("etcdctl").version == "3.5.24"
    for name in linked:
        steps = COMPONENTS["etcd"].steps(replace(contexts.ctx(cluster, name), release=release_of(cluster, name)))
        unit = next(step for step in steps if isinstance(step, ServiceFile))
        assert (b"--experimental-" in unit.content) == (name == "cp2")


@pytest.mark.parametrize(("wanted", "in_use", "code"), [(NEW, OLD, "version-newer"), (OLD, NEW, "version-older")])
def test_another_version_is_refused_without_advising_a_downgrade(wanted: Version, in_use: Version, code: str) -> None:
    with pytest.raises(PreflightFailed) as caught:
        require_version_in_use(wanted, {in_use})
    assert (caught.value.code, caught.value.commands) == (code, (("upgrade", "--to", str(NEW)),))
