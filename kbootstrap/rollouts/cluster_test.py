"""The smoke test of a whole run: the controllers and a few nodes, before its first change and after its last."""

from collections.abc import Callable, Collection, Mapping, Sequence

from kbootstrap.engine.plan import Plan
from kbootstrap.events import reported_phase
from kbootstrap.facts.kubernetes.node_reports import NodeReports
from kbootstrap.grouping import grouped
from kbootstrap.rollouts import baselines
from kbootstrap.rollouts.baselines import OF_CLUSTER, SmokeBaseline
from kbootstrap.rollouts.terms import Terms
from kbootstrap.smoke.controllers import check_controllers
from kbootstrap.smoke.nodes import check_nodes, harmless_policies
from kbootstrap.smoke.results import Item, Patience, Result, working_items
from kbootstrap.transport.parallel import on_all

PHASE = "smoke-test"
SAMPLE = 3
"""The number of nodes that are tested."""
SLACK = 2
"""A factor for the time that items may fail at the end. The last changes may have restarted any pod."""


def baseline_of_cluster(terms: Terms, plan: Plan, *, is_new: bool, has_api: bool) -> SmokeBaseline:
    """Return what works before a run, or did before an earlier attempt. The hosts keep it until the run passes."""
    if has_api:
        terms.tester.delete_leftovers()
    if (baseline := baselines.recall(terms.memory, OF_CLUSTER)) is None:
        baseline = _working_now(terms, plan, is_new=is_new, has_api=has_api)
        baselines.remember(terms.memory, OF_CLUSTER, baseline)
    return baseline


def _working_now(terms: Terms, plan: Plan, *, is_new: bool, has_api: bool) -> SmokeBaseline:
    """What works now must also work on the nodes that the run adds, and everything must on a new cluster."""
    reports = terms.tester.read(NodeReports()) if has_api and not is_new else None
    if reports is None:
        return SmokeBaseline(items=frozenset(Item if is_new else ()), nodes=_sample(terms, plan, terms.targets))
    healthy = {name for name, node in reports.nodes.items() if node.is_healthy}
    nodes = _sample(terms, plan, healthy & {*terms.targets}) or _sample(terms, plan, healthy)[:1]
    results = _test(terms, nodes, Patience(terms.scale))
    items, phases = working_items(results), {task.phase for task in plan.tasks if task.changes}
    # One phase may break what a later one repairs, and a node needs another as its peer.
    if len(phases) == 1 and len(nodes) > 1 and all(result.works for result in results):
        terms.proven_nodes.update(nodes)
    added = _sample(terms, plan, {*terms.targets} - reports.nodes.keys())
    return SmokeBaseline(items=items, policies=harmless_policies(terms.tester, items), nodes=(*nodes, *added))


def require_cluster_works(terms: Terms, baseline: SmokeBaseline) -> None:
    """Raise SmokeTestFailed unless all that worked before the run still does."""
    nodes = [name for name in baseline.nodes if name in terms.tester.connections]
    patience = Patience(terms.scale * SLACK, () if terms.only_warns else baseline.items)
    with reported_phase(terms.emit, PHASE):
        try:
            results = _test(terms, nodes, patience, baseline.policies)
            terms.judge(results, baseline.items, None, "at the end of the run, ")
        finally:
            if not terms.tester.delete_leftovers():
                terms.warn(PHASE, "some of its objects may remain in kube-system; the next run deletes them")
    baselines.forget(terms.memory, OF_CLUSTER)


def _sample(terms: Terms, plan: Plan, names: Collection[str]) -> tuple[str, ...]:
    """Choose among the connected nodes with these names: each role and set of settings in turn, changed ones first."""
    nodes = [
        host for host in terms.tester.cluster.nodes if host.name in names and host.name in terms.tester.connections
    ]
    nodes.sort(key=lambda host: not any(task.changes for task in plan.tasks_on(host.name)))
    kinds = grouped(nodes, lambda host: (host.is_control_plane, host.origins)).values()
    turns = sorted((turn, host.is_control_plane, host.name) for kind in kinds for turn, host in enumerate(kind))
    return tuple(name for *_, name in turns[:SAMPLE])


def _test(terms: Terms, nodes: Sequence[str], patience: Patience, harmless: Collection[str] = ()) -> list[Result]:
    parts: Mapping[str, Callable[[], list[Result]]] = {
        "controllers": lambda: check_controllers(terms.tester, patience),
        "nodes": lambda: check_nodes(terms.tester, nodes, patience, harmless) if nodes else [],
    }
    return [result for results in on_all(parts, lambda _name, part: part()).values() for result in results]
