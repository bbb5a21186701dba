"""The `adopt` command: take over a cluster of kubeadm."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import CHANGE_EXITS, CHANGES_PENDING, add_command
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.grouping import named

if TYPE_CHECKING:
    from kbootstrap.engine.plan import Plan
    from kbootstrap.events import Sink
    from kbootstrap.model.cluster import Cluster
    from kbootstrap.workflows.adoption.adopt import AdoptOptions
    from kbootstrap.workflows.converge.dry_run import Preview

LAST_STEP = (
    "Last step, which cannot be undone: the inventory is replaced, kube-proxy becomes a systemd unit, CoreDNS is rolled"
    " over to kbootstrap's, and `up` runs."
)


def register(app: typer.Typer) -> None:
    add_command(app, adopt, exits=(CHANGES_PENDING, *CHANGE_EXITS))


def adopt(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    limit: options.Limit = None,
    discard: Annotated[
        list[str] | None, typer.Option(metavar="DAEMON:NAME", help="Leave out this setting of kubeadm (repeatable).")
    ] = None,
    undo: Annotated[bool, typer.Option("--undo", help="Hand the hosts back to kubeadm.")] = False,
    dry_run: options.DryRun = False,
    verbose: options.Verbose = False,
    yes: options.Yes = False,
    json_: options.Json = False,
) -> int:
    """Take over a kubeadm cluster in place.

    One host at a time, with the same version, keys and data. With --limit, it stops before the last step, until which
    --undo hands hosts back.
    """
    from kbootstrap.workflows.adoption import adopt as workflow  # noqa: PLC0415 - heavy; not for --help

    options.require_file(inventory)
    cluster, screen = options.load(inventory, foreign=True), Screen(dry_run=dry_run, verbose=verbose, json_=json_)
    request = workflow.AdoptOptions(inventory, tuple(limit or ()), tuple(discard or ()), dry_run)
    if undo:
        return screen.run(
            f"adopt --undo {cluster.name}", lambda emit: _result(workflow.undo(cluster, request, emit), screen)
        )
    if cluster.settings.managed_by:
        code = _take_over(cluster, request, screen, ask=not (yes or dry_run or limit))
        if dry_run or limit:
            return code
    return _finish(inventory, screen)


def _result(plan: "Plan", screen: Screen) -> "Plan | Preview":
    from kbootstrap.workflows.converge.dry_run import Preview  # noqa: PLC0415

    if not screen.dry_run:
        return plan
    if not (screen.verbose or screen.json_):  # the diffs have some 700 lines for each host
        tasks = (replace(task, changes=tuple(replace(one, diff="") for one in task.changes)) for task in plan.tasks)
        plan = replace(plan, tasks=tuple(tasks))
    return Preview(plan)


def _take_over(cluster: "Cluster", request: "AdoptOptions", screen: Screen, *, ask: bool) -> int:
    from kbootstrap.workflows.adoption import adopt as workflow  # noqa: PLC0415

    if ask:
        screen.print(f"kbootstrap takes over all hosts; `kbootstrap adopt --plan` shows how. {LAST_STEP}")
        screen.confirm_name(cluster.name)
    found: list[workflow.Adoption] = []

    def run(emit: "Sink") -> "Plan | Preview":
        found.append(workflow.adopt(cluster, request, emit))
        return _result(found[0].plan, screen)

    code = screen.run(f"adopt {cluster.name}", run, lambda: {"inventory": found[0].inventory})
    if request.dry_run and not request.limit:
        screen.print(f"{LAST_STEP} The new inventory:\n{escape(found[0].inventory)}")
        return CHANGES_PENDING
    if request.limit and not request.dry_run:
        left = f"kubeadm still has {named(found[0].remaining)}" if found[0].remaining else "The last step remains"
        screen.print(f"{escape(left)}. `kbootstrap adopt` continues; `kbootstrap adopt --undo` goes back.")
    return code


def _finish(inventory: Path, screen: Screen) -> int:
    from kbootstrap.workflows.adoption.adopt import finish, is_unfinished  # noqa: PLC0415
    from kbootstrap.workflows.converge.converge import PlaybookRequest, converge  # noqa: PLC0415
    from kbootstrap.workflows.converge.playbooks import builtin_playbook  # noqa: PLC0415
    from kbootstrap.workflows.status.ready import require_healthy_after  # noqa: PLC0415

    cluster, goal = options.load(inventory), PlaybookRequest(builtin_playbook("up"))
    is_due = is_unfinished(cluster)
    if not is_due:
        screen.print(f"Nothing to adopt: no host of {escape(cluster.name)} belongs to kubeadm.")
    code = screen.run(
        f"last step of adopt {cluster.name}",
        lambda emit: _result(finish(cluster, emit, dry_run=screen.dry_run), screen),
    )
    if screen.dry_run or not is_due:
        return code
    screen.run(
        f"up {cluster.name}", lambda emit: converge(cluster, goal, emit, command="up", around=require_healthy_after)
    )
    screen.print(f"kbootstrap manages [bold]{escape(cluster.name)}[/]. Do not run kubeadm on its hosts any more.")
    return 0
