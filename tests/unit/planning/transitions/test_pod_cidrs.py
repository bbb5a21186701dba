"""Changing the pod CIDR: which changes a running cluster accepts, and what must be reconfigured first."""

import pytest

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.errors import PreflightFailed
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.transitions.pod_network import pod_cidr_problems, require_updated_controllers
from kbootstrap.steps.step import Change
from tests.support.settings.pod_cidrs import NEW, OLD, made, seen


def test_a_cidr_is_kept_while_a_node_has_a_subnet_of_it() -> None:
    half = seen("10.200.0.0/24", "10.244.2.0/24")
    assert list(pod_cidr_problems(made(pods=NEW, former_pods=[OLD]), half)) == []
    [problem] = pod_cidr_problems(made(pods=NEW), half)
    assert problem.message == f"network.pods: {NEW} in the inventory, 10.244.2.0/24 on n2 in the cluster"
    assert "former_pods" in (problem.hint or "")
    assert list(pod_cidr_problems(made(pods=NEW), seen("10.200.0.0/24"))) == []


def test_one_problem_explains_the_migration_from_the_old_cidr() -> None:
    [problem] = pod_cidr_problems(
        made(pods=NEW), seen("10.244.0.0/24", "10.244.2.0/24", cluster_cidr=OLD, allocates=True)
    )
    assert f"former_pods: [{OLD}]" in (problem.hint or "")


def plan(*hosts: str) -> Plan:
    """Build a plan for these hosts in which w1 gets a subnet of another CIDR."""
    moves = {"w1": (Change("give the node a part", "true", "", disrupts=True),)}
    return Plan(builtin_playbook("up"), tuple(Task("pods", name, moves.get(name, ()), serving=True) for name in hosts))


def test_no_node_moves_before_every_controller_manager_is_updated() -> None:
    wanted = made(pods=NEW, former_pods=[OLD])
    outdated = seen(cluster_cidr=OLD, allocates=True)
    with pytest.raises(PreflightFailed, match="cp1, cp2, cp3"):
        require_updated_controllers(wanted, outdated, plan("w1"))
    with pytest.raises(PreflightFailed, match="cp3 have the new one"):  # it could not be read
        require_updated_controllers(wanted, {name: seen()[name] for name in ("cp1", "cp2")}, plan("w1"))
    require_updated_controllers(wanted, seen(), plan("w1"))
    require_updated_controllers(wanted, outdated, plan("cp1", "cp2", "cp3", "w1"))
    require_updated_controllers(wanted, outdated, plan("cp1"))
