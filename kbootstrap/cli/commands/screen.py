"""The output of commands that change hosts: progress, prompts, plans and results."""

import json
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

import typer
from rich.markup import escape, render

from kbootstrap.cli.arguments.invocation import ARGUMENTS, RESUMED
from kbootstrap.cli.arguments.registration import CHANGES_PENDING
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import phase_label, pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.timing import Timings, timed_progress
from kbootstrap.events import HERE, Sink, ignore
lazy from kbootstrap.engine.plan import Plan
lazy from kbootstrap.guards.blockers import NO_LOSSES, AllowedLosses
lazy from kbootstrap.guards.drain_checks import Evictions
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.runner.losses import Confirm
lazy from kbootstrap.operations.runner.proposal import Operation, Outcome, Prompt, Proposal
lazy from kbootstrap.operations.runner.run import Mode
lazy from kbootstrap.operations.runner.runner import Operator, run_operation


def show_losses(heading: str, losses: Sequence[str], console: Output) -> None:
    """Print a heading and the descriptions of changes that lose data or are withheld; nothing if there are none."""
    if losses:
        console.print(heading, style="bold red", markup=False)
    for loss in losses:
        console.print(f"  ! {loss}", markup=False)


def show_host_data(plan: Plan, console: Output) -> None:
    """Print the data on hosts that a plan keeps, and then the data that it deletes."""
    if plan.kept:
        console.print("Data that is kept:", style="bold")
    for phrase in plan.kept:
        console.print(f"  = {phrase}", markup=False)
    show_losses("Data that is deleted, which cannot be undone:", plan.deletions, console)


@contextmanager
def prompting() -> Iterator[None]:
    """Name `--yes` if a confirmation prompt is aborted, and there is no terminal to answer it."""
    try:
        yield
    except typer.Abort:
        if not (sys.stdin and sys.stdin.isatty()):
            typer.echo("\nNot confirmed. Without a terminal, pass --yes.", err=True)
        raise


def loss_prompt(console: Output, *, allowed: bool, interactive: bool) -> Callable[[Sequence[str]], bool]:
    """Return a callback that confirms data loss: always if `allowed`, else by a terminal prompt if `interactive`."""

    def confirm(losses: Sequence[str]) -> bool:
        if allowed or not (interactive and sys.stdin and sys.stdin.isatty() and console.file.isatty()):
            return allowed
        with console.paused():
            show_losses("These changes lose data and cannot be undone:", losses, console)
            return typer.confirm("Apply them?")

    return confirm


DIFF_STYLES = {"+": "green", "-": "red", "@": "cyan"}
LOSES_DATA = "Loses data; applied only if confirmed at the prompt or with --allow-data-loss:"
SKIPPED = "Skipped to avoid data loss; apply with `kbootstrap up --allow-data-loss`:"
UNDECIDED = "Withheld until the inventory says yes or no:"


class Screen:
    """The output of a command that changes hosts, and of its dry run."""

    def __init__(self, *, dry_run: bool, verbose: bool, json_: bool) -> None:
        self.dry_run, self.verbose, self.json_ = dry_run, verbose, json_
        self.console = Output()
        self.timings = Timings()
        self.seconds = 0.0
        """The duration of the last operation, after its prompt."""
        self._summary: list[str] = []

    def print(self, text: str) -> None:
        """Print a line of Rich markup. With `--json`, save it for the `summary` of a dry run's result instead."""
        if self.json_:
            self._summary.append(render(text, emoji=False).plain)
        else:
            self.console.print(text)

    @contextmanager
    def progress(self, title: str) -> Iterator[Sink]:
        """Yield an event sink that shows progress. A dry run uses standard error, so that its result can be piped."""
        if self.dry_run:
            display = timed_progress(Output(stderr=True), f"dry run of {title}")
        else:
            display = timed_progress(
                self.console, title, json_lines=self.json_, verbose=self.verbose, timings=self.timings
            )
        with display as (emit, _):
            yield emit

    def operate[S](
        self,
        title: str,
        cluster: Cluster,
        operation: Operation[S],
        *,
        yes: bool = False,
        show: Callable[[Proposal[S]], None] | None = None,
        allow_data_loss: bool = False,
        allowed: AllowedLosses | None = None,
        smoke_test: bool = True,
    ) -> Outcome[S]:
        """Run an operation, or its dry run, with its progress and prompts. `show` prints its proposal before those."""
        began, resumed = time.monotonic(), RESUMED.get()
        RESUMED.set("")

        def review(proposal: Proposal[S]) -> None:
            nonlocal began
            prompt = Prompt.NONE if yes or self.dry_run else proposal.prompt
            if show is None and prompt == Prompt.NONE:
                return
            display.close()
            if show is not None:
                show(proposal)
            is_asked = prompt != Prompt.NONE and (prompt != Prompt.ON_TERMINAL or self._is_terminal())
            if is_asked:
                self._show_summary()
            if not self.dry_run:
                show_host_data(proposal.plan, Output(stderr=True) if self.json_ else self.console)
            if prompt == Prompt.CLUSTER_NAME:
                self.confirm_name(proposal.run.identity.name)
            elif is_asked:
                with prompting():
                    typer.confirm("Continue?", abort=True, err=self.json_)
            began = time.monotonic()
            sinks.append(ignore if self.dry_run else display.enter_context(self.progress(title)))

        with ExitStack() as display:
            sinks = [display.enter_context(self.progress(title))]
            operator = Operator(
                emit=lambda event: sinks[-1](event),  # noqa: PLW0108 - the display is replaced after a prompt
                mode=Mode.DRY_RUN if self.dry_run else Mode.APPLY,
                arguments=ARGUMENTS.get(),
                resumed=resumed,
                review=review,
                accept_losses=self.loss_confirmation(allowed=allow_data_loss, yes=yes),
                allowed=allowed or NO_LOSSES,
                smoke_test=smoke_test,
            )
            try:
                return run_operation(cluster, operation, operator)
            finally:
                self.seconds = time.monotonic() - began

    def report(self, outcome: Outcome[object], **details: object) -> int:
        """Print the result of `operate`, and return the exit code. `details` are more keys for a dry run's JSON."""
        if self.dry_run:
            return self.show_preview(outcome.plan, outcome.evictions, **details)
        show_outcome(outcome.plan, self.timings, self.seconds, self.console, json_=self.json_)
        return 0

    def _is_terminal(self) -> bool:
        return not self.json_ and bool(sys.stdin) and sys.stdin.isatty() and self.console.file.isatty()

    def _show_summary(self) -> None:
        for line in self._summary:  # with --json, nobody has seen the plan yet
            typer.echo(line, err=True)

    def show_preview(self, plan: Plan | None, evictions: Evictions, **details: object) -> int:
        """Print a dry run's result and return its exit code. `plan` is None if the caller has printed the steps."""
        if self.json_:
            planned = plan_value(plan) if plan else {}
            typer.echo(json.dumps({**planned, "summary": self._summary, "drains": evictions, **details}))
        else:
            show_evictions(evictions, self.console)
            if plan:
                show_plan(plan, self.console, diffs=True)
                show_losses(SKIPPED, plan.skipped_losses, self.console)
            self.console.print("Dry run: nothing was changed.")
        return CHANGES_PENDING if plan is None or plan.changes or plan.withheld else 0

    def loss_confirmation(self, *, allowed: bool, yes: bool) -> Confirm:
        """Return the callback that confirms data loss. Where the real run would prompt, a dry run assumes a yes."""
        interactive = not (yes or self.json_)
        if self.dry_run:
            return lambda _losses: allowed or (interactive and bool(sys.stdin) and sys.stdin.isatty())
        return loss_prompt(self.console, allowed=allowed, interactive=interactive)

    def confirm_name(self, name: str) -> None:
        """Prompt for the cluster's name. Raises Abort if it does not match."""
        question = f"Type the cluster's name ({name}) to continue"
        with prompting():
            typed = typer.prompt(question, default="", show_default=False, err=self.json_)
        if typed != name:
            typer.echo("That is not the cluster's name. Nothing was changed.", err=True)
            raise typer.Abort


def plan_operation[S](cluster: Cluster, operation: Operation[S], allowed: AllowedLosses | None = None) -> Outcome[S]:
    """Plan an operation, with progress on standard error. Obstacles that may pass are only warnings."""
    with show_progress(Output(stderr=True), f"plan {cluster.name}") as emit:
        return run_operation(cluster, operation, Operator(emit, Mode.PLAN, allowed=allowed or NO_LOSSES))


def show_evictions(evictions: Evictions, console: Output) -> None:
    """Print the nodes to be drained, in order, with the pods that would be evicted from each."""
    for node, pods in evictions.items():
        listed = "unknown pods: the API does not respond" if pods is None else ", ".join(pods) or "no pods"
        console.print(f"Drain {node}, evicting {listed}", markup=False)


def show_outcome(done: Plan, timings: Timings, seconds: float, console: Output, *, json_: bool) -> None:
    """Print the result and timings of a run."""
    if json_:
        finished = {"event": "Finished", "changes": done.changes, "seconds": round(seconds, 2)}
        typer.echo(json.dumps({**finished, "losses": done.losses, "kept": done.kept, "withheld": done.withheld}))
        return
    if done.changes:
        Output(aside=True).print(timings.table())
        console.print(f"{pluralize(done.changes, 'change')} in {seconds:.1f} s.")
    else:
        console.print(f"{'Nothing changed' if done.withheld else 'Nothing to change'} ({seconds:.1f} s).")
    show_losses("Applied, as confirmed:", _object_losses(done), console)
    show_losses(SKIPPED, done.skipped_losses, console)
    show_losses(UNDECIDED, done.undecided, console)


def describe_size(plan: Plan) -> str:
    """Summarize a plan's size, e.g. "3 changes on 2 hosts"."""
    hosts = len({task.host for task in plan.tasks if task.changes} - {HERE})
    where = f" on {pluralize(hosts, 'host')}" if hosts else ""
    return f"{pluralize(plan.changes, 'change')}{where}" if plan.changes else "Nothing to change"


def show_plan(plan: Plan, console: Output, *, diffs: bool) -> None:
    """Print a plan in human-readable form."""
    for task in plan.tasks:
        if task.changes:
            console.print(f"[bold]{escape(task.host)}[/] [dim]{phase_label(task.phase)}[/]")
        for change in task.changes:
            console.print(f"  {'!' if change.losses else '~'} {escape(change.title)}")
            for line in change.diff.splitlines() if diffs else ():
                console.print(f"      {line}", style=DIFF_STYLES.get(line[:1]), markup=False)
    console.print(f"[bold]{describe_size(plan)}.[/]")
    if any(task.serving for task in plan.tasks if task.changes):
        restarts = [f"{escape(title)} on {', '.join(hosts)}" for title, hosts in plan.restarts.items()]
        console.print(f"One host at a time: {'; '.join(restarts)}." if restarts else "No running service restarts.")
    show_host_data(plan, console)
    show_losses(LOSES_DATA, _object_losses(plan), console)
    show_losses(UNDECIDED, plan.undecided, console)


def _object_losses(plan: Plan) -> list[str]:
    deletions = {*plan.deletions}
    return [loss for loss in plan.losses if loss not in deletions]


def plan_value(plan: Plan) -> dict[str, object]:
    """Return a plan as a JSON value. Diffs are masked as in the text output."""
    return {
        "changes": plan.changes,
        "fingerprint": plan.fingerprint,
        "losses": list(plan.losses),
        "kept": list(plan.kept),
        "withheld": list(plan.withheld),
        "restarts": {title: list(hosts) for title, hosts in plan.restarts.items()},
        "tasks": [
            {
                "phase": task.phase,
                "host": task.host,
                "changes": [
                    {"title": change.title, "diff": change.diff, "losses": list(change.losses)}
                    for change in task.changes
                ],
            }
            for task in plan.tasks
            if task.changes
        ],
    }
