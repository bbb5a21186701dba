"""The file of `plan --output`, and the check that `up --plan` still does what it says."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from kbootstrap.engine.journal import current_time
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import InvalidInput, KbootstrapError
from kbootstrap.model.cluster import Cluster

PLAN_KIND = "kbootstrap-plan/v1"


class PlanOutdated(KbootstrapError):
    """The hosts, or the inventory, have changed since a plan was saved."""


@dataclass(frozen=True, slots=True)
class SavedPlan:
    """The file of `plan --output`: the changes and a fingerprint of the resulting state. Contains no secrets."""

    cluster: str
    made: str
    fingerprint: str
    changes: tuple[str, ...]

    def to_json(self) -> str:
        return json.dumps({"kind": PLAN_KIND, **asdict(self)}, indent=2)


def to_saved_plan(cluster: Cluster, plan: Plan) -> SavedPlan:
    """Convert a plan to its saved form."""
    changes = tuple(f"{task.host}: {task.phase}: {change.title}" for task in plan.tasks for change in task.changes)
    return SavedPlan(cluster.name, current_time(), plan.fingerprint, changes)


def load_saved_plan(path: Path) -> SavedPlan:
    """Read a saved plan. Raises InvalidInput if the file is not one."""
    try:
        value = json.loads(path.read_text(encoding="utf-8"))
        if value["kind"] != PLAN_KIND:
            raise ValueError(f"its kind is {value['kind']!r}")
        return SavedPlan(value["cluster"], value["made"], value["fingerprint"], tuple(value["changes"]))
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise InvalidInput(f"{path} is not a saved plan: {error}", hint="create one with `plan --output`") from error


def require_same_plan(approved: SavedPlan, cluster: Cluster, plan: Plan) -> None:
    """Raise PlanOutdated unless `plan` does what the approved plan does."""
    current = to_saved_plan(cluster, plan)
    if approved.cluster != current.cluster:
        raise InvalidInput(f"the plan is for the cluster {approved.cluster!r}, not for {current.cluster!r}")
    if plan.fingerprint == approved.fingerprint:
        return
    removed = [f"- {line}" for line in approved.changes if line not in current.changes]
    new = [f"+ {line}" for line in current.changes if line not in approved.changes]
    raise PlanOutdated(
        f"the hosts or the inventory have changed since the plan was created ({approved.made})",
        # Only the end of a long output is shown, and what the user has approved matters most.
        output="\n".join(new + removed)
        or "the same changes, with different content; a new kbootstrap can cause that too",
        hint="create a new plan and review it",
    )
