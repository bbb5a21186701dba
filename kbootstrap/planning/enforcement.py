"""When a cluster begins or ceases to enforce NetworkPolicies, other than by a yes in its inventory.

Only a complete `up` makes that change, and only if it knows the policies. All other runs keep what the cluster has.
"""

from dataclasses import replace

from kbootstrap.components.binaries import KUBE_ROUTER
from kbootstrap.components.cluster import policy_default
from kbootstrap.components.cluster.policy_default import KEY, accept, decline
from kbootstrap.components.node.network_policies import REMOVE_RULES
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Note
from kbootstrap.facts.system.identity import Identity
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import has_kube_router
from kbootstrap.planning.artifacts import architecture_of, fetch_artifacts, release_of
from kbootstrap.planning.component import Scope

_NEEDED = frozenset({"network-policies", "rbac", "cleanup"})
_UNKNOWN = "a change to the enforcement of NetworkPolicies, since the API did not list them. Run the command again"


def with_enforcement(scope: Scope, *, is_new: bool) -> tuple[Cluster, str]:
    """Return the cluster with or without kube-router, and why a change is withheld, if one is."""
    cluster, facts = scope.cluster, scope.facts
    may_change = scope.is_complete and scope.playbook.components >= _NEEDED
    is_known = is_new or policy_default.policies_in(facts) is not None
    if not has_kube_router(cluster.settings.addons):
        has_it = policy_default.was_enforcing(cluster, facts) and policy_default.is_installed(facts)
        is_kept = has_it and not (may_change and is_known)
        return (accept(cluster), _UNKNOWN if may_change else "") if is_kept else (cluster, "")
    if not policy_default.is_pending(cluster, facts):
        return cluster, ""
    if not (is_new or may_change):
        return decline(cluster), ""
    if (_is_offline(cluster) or not is_new) and (error := _fetch(scope)):
        return decline(cluster), _report_unavailable(scope, error)
    return (cluster, "") if is_known else (decline(cluster), _UNKNOWN)


def with_confirmed_end(scope: Scope, plan: Plan) -> Plan:
    """Make the plan depend on the user's confirmation if it leaves policies without enforcement."""
    policies = policy_default.policies_in(scope.facts)
    if scope.cluster.enforces_policies or not (policies and policies.were_enforced and policies.names):
        return plan
    losses = (f"stop enforcing the NetworkPolicies {named(policies.names)}, which opens all that they restrict",)
    tasks = (
        replace(
            task,
            changes=tuple(
                replace(change, losses=losses, required=True) if change.title == REMOVE_RULES.title else change
                for change in task.changes
            ),
        )
        for task in plan.tasks
    )
    return replace(plan, tasks=tuple(tasks))


def _fetch(scope: Scope) -> str:
    """Put kube-router into the cache. Return why it is unavailable, if it is."""
    cluster = scope.cluster
    nodes = (name for name in scope.targets if cluster.host(name).is_node)
    wanted = [release_of(cluster).ref(KUBE_ROUTER.names[0])]
    try:
        for arch in {architecture_of(name, scope.facts[name][Identity()].arch) for name in nodes}:
            fetch_artifacts(cluster, wanted, arch, scope.emit)
    except ArtifactError as error:
        return error.message
    return ""


def _is_offline(cluster: Cluster) -> bool:
    return cluster.settings.artifacts.source == "cache"


def _report_unavailable(scope: Scope, error: str) -> str:
    """Return what is withheld without kube-router. An earlier release's bundle installs with only a warning."""
    if not _is_offline(scope.cluster):
        return f"the enforcement of NetworkPolicies: {error}. Correct that, or set `{KEY}` to false"
    cause = "the bundle or cache lacks kube-router. Create the bundle again with this release"
    if scope.cluster.settings.tenants:
        return f"the isolation of tenants, since {cause}"
    scope.emit(Note(f"NetworkPolicies are not enforced, since {cause}", level="warning"))
    return ""
