"""Let the delivered binaries of another Kubernetes version try their flags, before any daemon switches to them."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.components.binaries import APISERVER, CONTROLLER_MANAGER, KUBELET, SCHEDULER, Binaries
from kbootstrap.components.context import HostContext
from kbootstrap.components.service import ServiceFile
from kbootstrap.engine.playbook import Phase
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

_DELIVERED = {"control-plane-binaries": (APISERVER, CONTROLLER_MANAGER, SCHEDULER), "node-binaries": (KUBELET,)}
"""The daemons whose flags the inventory can set, by the component that delivers their binaries."""


@dataclass(frozen=True, slots=True)
class TryFlags:
    """A step that fails if a version that is not in use yet rejects a daemon's flags or the kubelet's feature gates."""

    daemon: Binaries
    version: str
    flags: Sequence[str] = field(repr=False)
    kubelet_gates: str = ""

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.daemon.current),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if facts[PathState(self.daemon.current)].target == self.version:
            return None
        [binary] = map(str, self.daemon.files(self.version).values())
        reject = """{ printf '%s\\n' "$output" | tail -n 1 >&2; echo 'correct it in the inventory' >&2; exit 1; }"""
        script = f"output=$({shlex.join((binary, *self.flags, '--version'))} 2>&1) || {reject}"
        if self.kubelet_gates:  # it checks them after --version, and before it fails to read this file
            command = shlex.join((binary, f"--feature-gates={self.kubelet_gates}", "--config=/dev/null/none"))
            script += f"\n! output=$({command} 2>&1 | grep 'failed to set feature gates') || {reject}"
        title = f"validate the flags with {self.daemon.component} {self.version}"
        return Change(title, script, fingerprint("flags", binary))


def flag_trials(phase: Phase, ctx: HostContext) -> list[Step]:
    """Return the trials of the daemons whose binaries the phase delivers."""
    return [
        TryFlags(daemon, ctx.release.kubernetes, step.command[1:], ",".join(_gates(ctx) if daemon is KUBELET else ()))
        for component in phase.components
        for daemon in _DELIVERED.get(component, ())
        for step in COMPONENTS[daemon.component].steps(ctx)
        if isinstance(step, ServiceFile) and step.command[0] == str(daemon.path())
    ]


def _gates(ctx: HostContext) -> Iterator[str]:
    """Yield the kubelet's feature gates, in the format of its flag."""
    kubelet = ctx.settings.kubelet
    if isinstance(gates := kubelet.config.get("featureGates"), Mapping):
        yield from (f"{name}={str(value).lower()}" for name, value in gates.items())
    if flag := kubelet.extra_args.get("feature-gates"):
        yield flag
