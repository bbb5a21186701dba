"""Which drills `drill suite`, and so every schedule, runs on a cluster."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kbootstrap.drills.catalogue import DRILLS, find_drills
from kbootstrap.drills.model.drill import Drill
from kbootstrap.errors import Advice
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class Suite:
    """The drills to run, in order, and why each of the others is skipped, by name."""

    drills: Sequence[Drill]
    skipped: Mapping[str, str]


def select_suite(cluster: Cluster, without: list[str]) -> Suite:
    """Select a cluster's drills, except those in `without`. In production, none can lose data. Raises InvalidInput."""
    excluded = {drill.name for drill in find_drills(without)}
    candidates = [drill for drill in DRILLS if drill.in_suite]
    reasons = {
        drill.name: "excluded with --without" if drill.name in excluded else _reason_to_skip(cluster, drill)
        for drill in candidates
    }
    skipped = {name: reason for name, reason in reasons.items() if reason}
    return Suite([drill for drill in candidates if drill.name not in skipped], skipped)


def _reason_to_skip(cluster: Cluster, drill: Drill) -> str | None:
    if unsupported := drill.needs(cluster):
        return unsupported
    command = f"drill run {drill.name}"
    if cluster.settings.drills.production and (loss := drill.loses(cluster)):
        return Advice(
            f"it can lose {loss}; in production, only {{}} runs it", f"{command} --yes-break-production {cluster.name}"
        )
    if not drill.in_foreign_suite and layout_of(cluster).tool:
        return Advice("it takes the API down; on this cluster, only {} runs it", command)
    return None
