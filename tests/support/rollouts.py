"""Simulated rollouts: what the built-in playbooks would change, and in which order, given the hosts' versions."""

from collections.abc import Iterator
from ipaddress import IPv4Address

from kbootstrap.components.binaries import OPT
from kbootstrap.engine.batching import split_into_batches
from kbootstrap.engine.plan import Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.selectors import is_selected
from kbootstrap.model.cluster import Cluster, Host, Role
from kbootstrap.model.policy import skew
from kbootstrap.model.policy.skew import Installed
from kbootstrap.model.versions import Version
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change

NODE_PARTS = ("kubelet", "kube-proxy")
CONTROL_PLANE_PARTS = skew.VERSIONED_COMPONENTS


def ctx(control_planes: int, workers: int) -> Cluster:
    """Build a cluster of the given size. A single control-plane host is also a worker."""
    roles = {Role.CONTROL_PLANE, Role.ETCD} | ({Role.WORKER} if control_planes == 1 else set())
    hosts = [_host(f"cp{number}", 10 + number, *roles) for number in range(1, control_planes + 1)]
    hosts += [_host(f"w{number}", 20 + number, Role.WORKER) for number in range(1, workers + 1)]
    return Cluster("demo", Version(1, 36, 4), tuple(hosts))


def _host(name: str, last: int, *roles: Role) -> Host:
    return Host(name, IPv4Address(f"198.18.0.{last}"), frozenset(roles))


def everywhere(cluster: Cluster, version: Version) -> Installed:
    """Return the same version for every component on every host."""
    return {
        host.name: dict.fromkeys(CONTROL_PLANE_PARTS if host.is_control_plane else NODE_PARTS, version)
        for host in cluster.hosts
    }


def rollout(cluster: Cluster, playbook: Playbook, there: Installed, target: Version) -> Iterator[tuple[Task, ...]]:
    """Return a playbook's batches in order, with their pending link changes."""
    tasks = tasks_of(cluster, playbook, there, target)
    for phase in playbook.phases:
        of_phase = [task for task in tasks if task.phase == phase.phase]
        yield from (tuple(batch) for batch in split_into_batches(phase, of_phase))


def tasks_of(cluster: Cluster, playbook: Playbook, there: Installed, target: Version) -> tuple[Task, ...]:
    """Return a playbook's batches, phase by phase."""
    return tuple(
        _task(phase, host, there, target)
        for phase in playbook.phases
        for host in cluster.hosts
        if is_selected(phase.hosts, cluster, host)
    )


def _task(phase: Phase, host: Host, there: Installed, target: Version) -> Task:
    wanted = [part for part in phase.components if part in there[host.name]]
    due = tuple(use(part) for part in wanted if there[host.name][part] != target)
    return Task(phase.phase, host.name, due, serving=bool(wanted))


def use(part: str) -> Change:
    """Build the change that switches a component to another version."""
    return Change(f"use {part}", Script("true"), part, paths=frozenset({OPT / part / "current"}))


def parts_of(task: Task) -> list[str]:
    """Return the components that a task changes, in order."""
    return [change.fingerprint for change in task.changes]
