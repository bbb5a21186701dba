"""Changes that destroy what cannot be recreated are made only when the user confirms them."""

from collections.abc import Callable, Sequence

from kbootstrap.engine.plan import Plan, without_losses
from kbootstrap.errors import PreflightFailed, Problem

ALLOW_DATA_LOSS = "--allow-data-loss"

Confirm = Callable[[Sequence[str]], bool]
"""Given the losses of a plan, returns whether the user accepts all of them."""


def decline(_losses: Sequence[str]) -> bool:
    """Return False, refusing every change that loses data. Used when the user cannot be prompted."""
    return False


def confirm_losses(plan: Plan, confirm: Confirm) -> Plan:
    """Return the whole plan if `confirm` accepts its data losses, otherwise only the changes that lose no data.

    Raises PreflightFailed if the rest of the plan depends on a loss that is not confirmed.
    """
    if not plan.losses or confirm(plan.losses):
        return plan
    required = dict.fromkeys(
        loss for task in plan.tasks for change in task.changes if change.required for loss in change.losses
    )
    if required:
        raise PreflightFailed(
            "the plan depends on changes that lose data, and they are not confirmed",
            [Problem(loss) for loss in required],
            hint=f"correct the inventory, or save the data and run `kbootstrap up {ALLOW_DATA_LOSS}`",
        )
    return without_losses(plan)
