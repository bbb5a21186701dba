"""The check that every node of an isolated cluster learns of a new host."""

from kbootstrap.components.node.isolation import MARKER_FACT, is_isolated
from kbootstrap.errors import Advice, PreflightFailed
from kbootstrap.grouping import named
from kbootstrap.planning.component import Scope


def check_isolation(scope: Scope) -> Scope:
    """Raise PreflightFailed if a run adds hosts to an isolated cluster, but leaves out nodes that would block them."""
    cluster = scope.cluster
    if not is_isolated(cluster, scope.facts):
        return scope
    new = [name for name in scope.targets if not scope.facts[name][MARKER_FACT].exists]
    skipped = scope.connections.keys() - scope.targets.keys() - cluster.away
    if new and any(cluster.host(name).is_node for name in skipped):
        raise PreflightFailed(
            f"the cluster is isolated, so the pods of the nodes outside of --limit could not reach {named(new)}",
            hint=Advice("run {} without --limit", "up"),
        )
    return scope
