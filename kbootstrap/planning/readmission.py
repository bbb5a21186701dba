"""Let removed hosts register once the inventory lists them again, even if `--limit` selects no control-plane host."""

from dataclasses import replace

from kbootstrap.components.cluster.removed_nodes import RefusedNodes, admit_script
from kbootstrap.components.etcd.unknown_hosts import NODES, api_nodes
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase
from kbootstrap.facts.fact import read_facts
from kbootstrap.planning.component import Scope
from kbootstrap.steps.step import Change, fingerprint


def with_readmissions(scope: Scope, plan: Plan, phase: Phase) -> Plan:
    """Add a change for each of the plan's nodes that the cluster refuses, before any gate waits for it."""
    cluster = scope.cluster
    api = next(
        (name for name, facts in scope.facts.items() if facts.get(NODES, None) and name not in cluster.away), None
    )
    registered = {node.name for node in api_nodes(cluster, scope.facts)}
    missing = [host.name for host in cluster.nodes if host.name not in registered and plan.tasks_on(host.name)]
    if api is None or not missing:
        return plan
    refused = read_facts(scope.connections[api], (RefusedNodes(),))[RefusedNodes()]
    changes = tuple(
        Change(f"admit the node {name} again", admit_script(name), fingerprint("admit", name))
        for name in missing
        if refused is None or name in refused
    )
    if not changes:
        return plan
    task = next((task for task in plan.tasks_of(phase.phase) if task.host == api), Task(phase.phase, api, ()))
    others = (other for other in plan.tasks if other is not task)
    return replace(plan, tasks=(replace(task, changes=(*changes, *task.changes)), *others))
