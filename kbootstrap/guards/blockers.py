"""Find everything that blocks a drain or makes it irreversible, before the first pod is evicted."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from kbootstrap.components.cluster.kubectl import FIELD_MANAGER
from kbootstrap.components.cluster.manifests import MANAGED_BY
from kbootstrap.errors import Advice, CheckFailed, Problem
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.kubernetes.budgets import DisruptionBudget, DisruptionBudgets
from kbootstrap.facts.kubernetes.nodes import ApiService, UnavailableServices
from kbootstrap.facts.kubernetes.pods import PodState, PodStates, on_node
from kbootstrap.facts.kubernetes.webhooks import Webhook, Webhooks
from kbootstrap.grouping import grouped
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import poll

_BUDGETS = DisruptionBudgets()

SYSTEM_NAMESPACE = "kube-system"
"""The namespace of Kubernetes components. They can recreate anything that they keep in an emptyDir."""


TRANSIENT_SECONDS = 30.0
"""The timeout for transient blockers: a pod that has just moved is not ready, so its budget blocks other evictions."""

PAUSE_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class AllowedLosses:
    """What a drain may delete permanently. The fields are named after kubectl's flags."""

    force: bool = False
    """Pods without a controller."""
    delete_emptydir_data: bool = False


NO_LOSSES = AllowedLosses()


@dataclass(frozen=True, slots=True)
class Workload:
    """The pods of some nodes and of the admission webhooks, and the objects that determine whether pods can move."""

    pods: tuple[PodState, ...]
    webhooks: tuple[Webhook, ...]
    budgets: tuple[DisruptionBudget, ...] = ()
    dead_services: tuple[ApiService, ...] = ()

    def evicted_from(self, nodes: Collection[str]) -> list[PodState]:
        """Return the pods that a drain of these nodes evicts."""
        names = {*nodes}
        return [pod for pod in self.pods if pod.node in names and pod.is_evictable]


def read_pods(api: Connection, nodes: Collection[str]) -> Workload:
    """Read the pods of these nodes, and the webhooks with theirs. Raises CheckFailed if a response is incomplete."""
    on_nodes = PodStates(tuple(map(on_node, sorted(nodes))))
    facts = read_facts(api, (on_nodes, Webhooks()))
    pods, webhooks = _known(api, facts, on_nodes), _known(api, facts, Webhooks())
    if webhooks:
        resolved = Webhooks(tuple(sorted({webhook.service for webhook in webhooks})))
        webhooks = _known(api, read_facts(api, (resolved,)), resolved)
    if queries := sorted({query for webhook in webhooks if (query := webhook.pods_query)}):
        serving = PodStates(tuple(queries))
        pods += tuple(pod for pod in _known(api, read_facts(api, (serving,)), serving) if pod.node not in nodes)
    return Workload(pods, webhooks)


def read_workload(api: Connection, nodes: Collection[str]) -> Workload:
    """Like `read_pods`, with the cluster's PodDisruptionBudgets and unavailable APIServices."""
    workload, facts = read_pods(api, nodes), read_facts(api, (_BUDGETS, UnavailableServices()))
    return replace(
        workload, budgets=_known(api, facts, _BUDGETS), dead_services=_known(api, facts, UnavailableServices())
    )


def _known[T](api: Connection, facts: Facts, fact: Fact[T | None]) -> T:
    if (value := facts[fact]) is None:
        raise CheckFailed(
            "cannot list pods from the API, so it is unknown whether they can be evicted",
            host=api.name,
            hint=Advice("{} shows what is wrong with the API; nothing was evicted", "status"),
        )
    return value


def wait_for_blockers(check: Callable[[], tuple[Sequence[Problem], Sequence[Problem]]], scale: float) -> list[Problem]:
    """Poll `check` for (permanent, transient) drain blockers, waiting for transient ones to clear; return the rest.

    Returns at once if a blocker is permanent.
    """
    permanent, transient = poll(
        check, TRANSIENT_SECONDS * scale, PAUSE_SECONDS, until=lambda blockers: blockers[0] or not blockers[1]
    )
    return [*permanent, *transient]


def budget_blockers(workload: Workload, nodes: Collection[str]) -> list[Problem]:
    """Report the PodDisruptionBudgets that can never allow the eviction of these nodes' pods."""
    pods = workload.evicted_from(nodes)
    permanent = (budget for budget in workload.budgets if not budget.may_change)
    return [*_budgets(permanent, pods), *_overlapping_budgets(workload.budgets, pods)]


def only_node_blockers(workload: Workload, node: str) -> Iterator[Problem]:
    """Report the PodDisruptionBudgets that allow some evictions from a cluster's only node, but never the last."""
    pods = workload.evicted_from({node})
    for budget in workload.budgets:
        if budget.allowed and budget.desired and any(budget.covers(pod) for pod in pods):
            yield Problem(
                f"PodDisruptionBudget {budget.description}, but {node} is the only node",
                hint="add a node, or accept the outage: set `minAvailable: 0` or delete the budget",
            )


def transient_blockers(workload: Workload, batches: Sequence[Collection[str]]) -> list[Problem]:
    """Report what currently blocks the drains, given that the nodes of a batch are drained together."""
    pods = workload.evicted_from({node for batch in batches for node in batch})
    return [
        *_budgets((budget for budget in workload.budgets if budget.may_change), pods),
        *dict.fromkeys(problem for batch in batches for problem in webhook_blockers(workload, batch)),
        *map(_apiservice_problem, workload.dead_services),
    ]


def data_loss_blockers(workload: Workload, nodes: Collection[str], allowed: AllowedLosses) -> Iterator[Problem]:
    """Report the bare pods and emptyDir data that a drain would delete and `allowed` does not cover.

    kbootstrap's own pods are exempt: it recreates them on demand.
    """
    for pod in workload.evicted_from(nodes):
        if pod.labels.get(MANAGED_BY) == FIELD_MANAGER:
            continue
        where = f"{pod.namespace}/{pod.name} on {pod.node}"
        if not (pod.has_controller or allowed.force):
            yield Problem(
                f"{where} has no controller and would not be recreated",
                hint="--force deletes it; or convert it to a Deployment, or delete it yourself",
            )
        if pod.empty_dirs and pod.namespace != SYSTEM_NAMESPACE and not allowed.delete_emptydir_data:
            yield Problem(
                f"{where} has data in an emptyDir ({pod.empty_dirs}) that would be lost",
                hint="--delete-emptydir-data deletes it; keep persistent data in a PersistentVolume",
            )


def _budgets(budgets: Iterable[DisruptionBudget], pods: Sequence[PodState]) -> Iterator[Problem]:
    by_namespace = grouped(pods, lambda pod: pod.namespace)
    for budget in budgets:
        if any(budget.blocks_eviction(pod) for pod in by_namespace.get(budget.namespace, ())):
            yield Problem(
                f"PodDisruptionBudget {budget.description}: it allows no evictions",
                hint="fix its unready pods, or allow their eviction with `unhealthyPodEvictionPolicy: AlwaysAllow`"
                if budget.may_change
                else "relax the budget: more replicas, or `maxUnavailable` above 0",
            )


def _overlapping_budgets(budgets: Sequence[DisruptionBudget], pods: Sequence[PodState]) -> Iterator[Problem]:
    by_namespace = grouped(budgets, lambda budget: budget.namespace)
    for pod in pods:
        covering = [
            f"{budget.namespace}/{budget.name}" for budget in by_namespace.get(pod.namespace, ()) if budget.covers(pod)
        ]
        if len(covering) > 1 and pod.phase == "Running":
            yield Problem(
                f"{pod.namespace}/{pod.name} on {pod.node} has several PodDisruptionBudgets: {', '.join(covering)}",
                hint="the API cannot evict such a pod: keep only one of the budgets",
            )


def webhook_blockers(workload: Workload, nodes: Collection[str]) -> Iterator[Problem]:
    """Report admission webhooks that a drain would leave without a backend, blocking new pods, even their own."""
    leaving = workload.evicted_from(nodes)
    for webhook in workload.webhooks:
        serving = [pod for pod in workload.pods if webhook.is_served_by(pod)]
        if any(pod not in leaving for pod in serving):
            continue
        # A webhook's running pods are recreated elsewhere, unless the webhook intercepts them too.
        if any(webhook.applies_to(pod) for pod in serving or leaving):
            service = "/".join(webhook.service)
            where = f"all its pods are on {', '.join(sorted({pod.node for pod in serving}))}"
            yield Problem(
                f"{webhook.configuration}: pods cannot be recreated without {webhook.name}, and"
                f" {where if serving else 'no pod serves it'} (Service {service})",
                hint=f"add a second pod behind {service} on another node, a namespaceSelector that excludes"
                f" {webhook.service[0]}, or `failurePolicy: Ignore`"
                if serving
                else f"fix the backend of {service}, or delete the configuration if it no longer has one",
            )


def _apiservice_problem(service: ApiService) -> Problem:
    return Problem(
        f"APIService {service.name} is not available: {service.message}",
        hint=f"fix the backend of {service.service}; if it is gone: kubectl delete apiservice {service.name}",
    )
