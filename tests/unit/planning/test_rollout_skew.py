"""The version skew policy holds throughout every upgrade and rollback, wherever it is interrupted."""

from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.engine.playbook import Playbook
from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.skew import Installed, violations, with_version
from kbootstrap.model.sections.settings import Upgrades
from kbootstrap.model.versions import Version
from kbootstrap.planning.order import with_batch_settings
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.versions import rollout_stages, upgrade_path
from tests.support.rollouts import ctx, everywhere, parts_of, rollout

ORIGIN = Version(1, 36, 4)
PLAYBOOKS = {name: builtin_playbook(name) for name in ("upgrade", "downgrade")}

clusters = st.builds(ctx, st.sampled_from([1, 2, 3, 5]), st.integers(0, 5))
targets = st.builds(Version, st.just(1), st.integers(35, 37), st.integers(3, 5))
sizes = st.one_of(st.integers(1, 6), st.sampled_from(["20%", "50%", "100%"]))


def moved(data: st.DataObject, cluster: Cluster, playbook: Playbook, versions: Installed, target: Version) -> Installed:
    """Return the versions after a run that may be interrupted at any link change. Checks the policy throughout."""
    left = data.draw(st.integers(0, 30), label="changes until it is cut short")
    for batch in rollout(cluster, playbook, versions, target):
        queues = {task.host: parts_of(task) for task in batch if task.changes}
        while queues:  # hosts of a batch run in parallel, each in its own order
            host = data.draw(st.sampled_from(sorted(queues)))
            if left == 0:
                return versions
            left -= 1
            versions = with_version(versions, [host], [queues[host].pop(0)], target)
            assert violations(versions) == []
            if not queues[host]:
                del queues[host]
    assert versions == everywhere(cluster, target)
    return versions


@given(st.data(), clusters, targets, sizes)
def test_the_policy_holds_however_often_an_upgrade_is_interrupted(
    data: st.DataObject, cluster: Cluster, target: Version, size: int | str
) -> None:
    versions = everywhere(cluster, ORIGIN)
    for request in data.draw(st.lists(st.sampled_from([ORIGIN, target]), min_size=1, max_size=4), label="goals"):
        path = upgrade_path(versions, request, [])
        playbook = with_batch_settings(PLAYBOOKS[path.playbook], Upgrades(batch=size))
        for stage in rollout_stages(versions, rollout(cluster, playbook, versions, request), request):
            assert stage.violations == ()
        versions = moved(data, cluster, playbook, versions, request)


@given(st.data(), clusters, targets, targets)
def test_every_route_from_mixed_versions_keeps_the_policy(
    data: st.DataObject, cluster: Cluster, target: Version, other: Version
) -> None:
    start = everywhere(cluster, ORIGIN)
    versions = moved(data, cluster, PLAYBOOKS[upgrade_path(start, target, []).playbook], start, target)
    try:
        path = upgrade_path(versions, other, [])
    except InvalidInput:
        return
    moved(data, cluster, PLAYBOOKS[path.playbook], versions, other)


def test_the_wrong_phase_order_violates_the_policy() -> None:
    """In the wrong direction both playbooks violate the policy, which shows that the properties can fail."""
    cluster = ctx(3, 1)
    new = Version(1, 37, 0)
    for playbook, origin, target in (("downgrade", ORIGIN, new), ("upgrade", new, ORIGIN)):
        found = rollout_stages(
            everywhere(cluster, origin),
            rollout(cluster, PLAYBOOKS[playbook], everywhere(cluster, origin), target),
            target,
        )
        assert any(stage.violations for stage in found)


def test_the_stages_of_an_upgrade() -> None:
    cluster, new = ctx(3, 2), Version(1, 37, 0)
    versions = everywhere(cluster, ORIGIN)
    found = rollout_stages(versions, rollout(cluster, PLAYBOOKS["upgrade"], versions, new), new)
    assert [(stage.phase, *stage.hosts) for stage in found] == [
        (phase, host)
        for phase, hosts in (
            ("apiservers", ("cp1", "cp2", "cp3")),
            ("controllers", ("cp1", "cp2", "cp3")),
            ("control-plane-nodes", ("cp1", "cp2", "cp3")),
            ("workers", ("w1", "w2")),
        )
        for host in hosts
    ]
    assert found[0].parts == ("kube-apiserver",)
    assert found[3].parts == ("kube-controller-manager", "kube-scheduler")
    assert found[0].installed["cp1"]["kube-apiserver"] == new
    assert found[0].installed["cp2"]["kube-apiserver"] == ORIGIN
    assert found[-1].installed == everywhere(cluster, new)


def test_an_empty_plan_has_no_stages() -> None:
    cluster = ctx(3, 2)
    versions = everywhere(cluster, ORIGIN)
    assert rollout_stages(versions, rollout(cluster, PLAYBOOKS["upgrade"], versions, ORIGIN), ORIGIN) == []
