"""The output of `restore`, `recover` and `rotate`: progress while they prepare and while they run, and a prompt."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.terminal.output import Output
from kbootstrap.events import Event, Sink, ignore

if TYPE_CHECKING:
    from kbootstrap.workflows.restore.planner import RestoreInputs


class StagedScreen(Screen):
    """The output of a command that prepares, asks and runs. Preparing and running each have a progress display."""

    title = "restore"
    _sink: Sink = staticmethod(ignore)

    def emit(self, event: Event) -> None:
        """Forward an event to the current stage's progress display."""
        self._sink(event)

    @contextmanager
    def stage(self) -> Iterator[None]:
        """Show a progress display for the events passed to `emit` while the context is open."""
        with self.progress(self.title) as self._sink:
            yield
        self._sink = ignore

    def preview(self, ready: "RestoreInputs", playbook: str) -> int:
        """Print the plan of a dry run, and return its exit code."""
        from kbootstrap.workflows.converge.playbooks import builtin_playbook  # noqa: PLC0415 - heavy; not for --help
        from kbootstrap.workflows.restore.planner import plan_restore  # noqa: PLC0415

        with self.stage():
            plan = plan_restore(ready, builtin_playbook(playbook)).plan
        self.print("After the changes to etcd, the inventory is applied as with `up`, which starts all services.")
        return self.show_preview(plan, {})

    def confirm_and_run(self, cluster: str, workflow: Callable[[], None], *, ask: bool) -> float:
        """Prompt for the cluster's name if `ask`, run the workflow, print its timings, and return its duration."""
        if ask:
            self.confirm_name(cluster)
        began = time.monotonic()
        with self.stage():
            workflow()
        seconds = time.monotonic() - began
        if not self.json_:
            Output(aside=True).print(self.timings.table())
        return seconds
