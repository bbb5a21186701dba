"""Runs the hooks of pods. Their commands come from a tenant, and run only in the pod."""

from __future__ import annotations

import time
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence

from kbootstrap.agent.batch import collected, explained
from kbootstrap.agent.files import content, json_line, parse_object
from kbootstrap.agent.programs import call, stream
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.config import Config
from kbootstrap.agent.volumes.errors import summarized
from kbootstrap.agent.volumes.selection import Hook

_RUNTIME_SECONDS = 20
_LATE_SECONDS = 10
"""The longest post hook of a namespace that has used up its time."""


class Hooks:
    """The hooks of one run."""

    def __init__(self, config: Config) -> None:
        self._config, self._pending = config, config.path("pending-hooks")
        self._left: dict[str, float] = defaultdict(lambda: config.hook_budget)
        self._errors: dict[tuple[str, str], list[str]] = {}
        """The outcome of the pre hook in each container, until the post hooks run."""

    def run_pre(self, hooks: Iterable[Hook]) -> None:
        """Run the pre hooks that have not yet run for another volume. Raises Failure at the first that has failed."""
        for hook in hooks:
            if (container := (hook.uid, hook.container)) not in self._errors:
                with collected(self._errors.setdefault(container, [])):
                    self._begin(hook)
            if self._errors[container]:
                raise Failure(self._errors[container][0])

    def run_post(self) -> list[str]:
        """Run all pending post hooks, in reverse order. Return their errors."""
        problems: list[str] = []
        self._errors.clear()
        for record in filter(None, map(parse_object, reversed(content(self._pending).splitlines()))):
            with collected(problems):
                self._run(Hook(**record), "post", record["post"])
        self._pending.unlink(missing_ok=True)
        return problems

    def _begin(self, hook: Hook) -> None:
        # Recorded first: the post hook must also run if the pre hook fails halfway, or this process is killed.
        with explained(f"{self._pending} cannot be written"), self._pending.open("ab") as file:
            file.write(json_line(hook._asdict()))
        if hook.pre and self._left[hook.namespace] <= 0:
            raise Failure(f"the hooks of its namespace have used up their {self._config.hook_budget} s")
        self._run(hook, "pre", hook.pre)

    def _run(self, hook: Hook, when: str, command: Sequence[str]) -> None:
        began, seconds = time.monotonic(), int(hook.seconds)
        if self._left[hook.namespace] <= 0:
            seconds = min(seconds, _LATE_SECONDS)
        try:
            with explained(f"the {when} hook of pod {hook.pod} failed"), summarized():
                if command:
                    deque(self._execute(hook, command, seconds), maxlen=0)  # its output may be endless
        finally:
            self._left[hook.namespace] -= time.monotonic() - began

    def _execute(self, hook: Hook, command: Sequence[str], seconds: int) -> Iterable[bytes]:
        if hook.node != self._config.host:
            pod = (f"--namespace={hook.namespace}", f"--container={hook.container}", f"pod/{hook.pod}")
            return stream((*self._config.kubectl, "exec", *pod, "--", *command), seconds)
        # By the kubelet's labels, not by the pod's status, which could name any container.
        labels = (f"--label=io.kubernetes.pod.uid={hook.uid}", f"--label=io.kubernetes.container.name={hook.container}")
        crictl = (self._config.crictl, f"--timeout={_RUNTIME_SECONDS}s")
        if not (ids := call((*crictl, "ps", "--quiet", *labels), 3 * _RUNTIME_SECONDS).split()):
            raise Failure(f"the container {hook.container} is not running")
        return stream(
            (*crictl, "exec", "--sync", f"--timeout={seconds}", "--", ids[0], *command), seconds + _RUNTIME_SECONDS
        )
