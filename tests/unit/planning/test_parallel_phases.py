"""Phases that can run at the same time on a host never write the same path."""

from dataclasses import replace
from functools import cache
from graphlib import TopologicalSorter
from itertools import combinations
from operator import itemgetter
from pathlib import PurePosixPath

import pytest

from kbootstrap.engine.graph import TaskId, task_graph
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Playbook
from kbootstrap.engine.selectors import is_selected
from kbootstrap.grouping import grouped
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.settings import Settings
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.resources import directory
from kbootstrap.steps.file import Directory, SharedFile
from tests.support.golden.contexts import SECTION, SHOWN, TOPOLOGIES, ctx

PLAYBOOKS = [builtin_playbook(path.stem) for path in sorted(directory("playbooks").glob("*.yml"))]
OPTIONS = Settings.model_validate(
    {
        "backup": {**SECTION, "volumes": True, "continuous": True},
        "etcd": {"defrag": {"schedule": "weekly"}},
        "addons": {"local-path": {}},
    }
)


def with_jobs(cluster: Cluster) -> Cluster:
    settings = cluster.settings
    update = {"backup": OPTIONS.backup, "etcd": OPTIONS.etcd, "addons": settings.addons or OPTIONS.addons}
    return replace(cluster, settings=settings.model_copy(update=update))


def predecessors(playbook: Playbook, cluster: Cluster, host: Host) -> dict[str, set[str]]:
    """For each phase of a host, the phases that the engine finishes on that host before it starts."""
    tasks = (
        Task(phase.phase, one.name, ())
        for phase in playbook.phases
        for one in cluster.hosts
        if is_selected(phase.hosts, cluster, one)
    )
    graph, before = task_graph(Plan(playbook, tuple(tasks))), {}
    for node in TopologicalSorter(graph).static_order():
        before[node] = {earlier for direct in graph[node] for earlier in (direct, *before[direct])}
    own = {node for node in graph if isinstance(node, TaskId) and node.host == host.name}
    return {task.phase: {earlier.phase for earlier in before[task] & own} for task in own}


def conflicts(playbooks: list[Playbook], cluster: Cluster, host: Host) -> list[str]:
    context, found = ctx(cluster, host.name), []
    steps_of = cache(lambda component: COMPONENTS[component].steps(context))
    for playbook in playbooks:
        before = predecessors(playbook, cluster, host)
        writes = [
            (path, phase.phase, step)
            for phase in playbook.phases
            if phase.phase in before
            for component in phase.components
            for step in steps_of(component)
            if not isinstance(step, Directory)  # `mkdir -p` tolerates another
            for name in ("path", "file", "cert_path", "key_path")
            if isinstance(path := getattr(step, name, None), PurePosixPath)
        ]
        for path, writers in grouped(writes, itemgetter(0)).items():
            phases = [*dict.fromkeys(phase for _, phase, _ in writers)]
            # Only the first phase writes a shared file, and the others rely on that.
            is_shared = all(isinstance(step, SharedFile) for *_, step in writers)
            pairs = [pair for pair in combinations(phases, 2) if not is_shared or pair[0] == phases[0]]
            found += [f"{playbook.name}: {a} and {b}: {path}" for a, b in pairs if a not in before[b]]
    return found


@pytest.mark.parametrize("topology", SHOWN)
def test_no_two_phases_that_can_run_together_write_one_path(topology: str) -> None:
    """They would use the same temporary name, and one would rename it while the other writes."""
    for cluster in (TOPOLOGIES[topology], with_jobs(TOPOLOGIES[topology])):
        for name in SHOWN[topology]:
            assert conflicts(PLAYBOOKS, cluster, cluster.host(name)) == [], name


def test_a_missing_dependency_is_found() -> None:
    phases = [{"phase": name, "components": [name], "after": []} for name in ("backup", "volume-backup")]
    cluster = with_jobs(TOPOLOGIES["single"])
    found = conflicts([Playbook.model_validate({"name": "own", "phases": phases})], cluster, cluster.hosts[0])
    assert "own: backup and volume-backup: /opt/kbootstrap/rclone/current" in found
