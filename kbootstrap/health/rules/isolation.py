"""Report the isolation of a restored copy."""

from collections.abc import Iterator

from kbootstrap.components.node.isolation import EFFECT, LIFT, WHEN_TO_LIFT
from kbootstrap.errors import Advice, Problem
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings


def isolated_copy(status: Status) -> Iterator[Problem]:
    """Warn that the cluster is isolated."""
    if status.isolation.is_isolated:
        what = f"this copy is isolated, because its original was running during the restore: {EFFECT}"
        yield Problem.of("cluster", "cluster-isolated", what, Advice(f"{WHEN_TO_LIFT}: {{}}", LIFT), warning=True)


def differing_isolation(status: Status, _: Settings) -> Iterator[Problem]:
    """Report nodes whose rules are not what the cluster's isolation asks for."""
    for node in status.isolation.differing_nodes:
        if status.isolation.is_isolated:
            what, advice = "lacks the rules that isolate this copy, so its pods reach the outside", "{} loads them"
        else:
            what, advice = "still isolates its pods, although the isolation was lifted", "{} removes its rules"
        yield Problem.of(node, "isolation-differs", what, Advice(advice, "up"))
