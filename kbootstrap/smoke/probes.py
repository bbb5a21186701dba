"""Make requests from a pod's network namespace. The pod needs no program for that, and the API no access to it."""

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from importlib.resources import files

from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.fact import CommandFact, read_facts
from kbootstrap.facts.system.containers import find_container
from kbootstrap.facts.system.python import PYTHON
from kbootstrap.shell import Script, heredoc, sh
from kbootstrap.smoke.api import Tester
from kbootstrap.smoke.pods import RunningPod
from kbootstrap.transport.timeouts import scaled

Probe = tuple[str | int, ...]
"""The name of a function of in_pod.py, and its arguments."""

NOT_ENTERED = f"the pod's network cannot be entered: that takes nsenter and {PYTHON[0]} on its node"


@cache
def _program() -> str:
    return files(__package__).joinpath("in_pod.py").read_text(encoding="utf-8")


@dataclass(frozen=True, slots=True)
class PodProbes(CommandFact[Sequence[str] | None]):
    """The error of each probe from a container's network; None if that cannot be entered.

    With a `token`, the pod also gets a listener for the probes of others.
    """

    container: str
    probes: tuple[Probe, ...]
    seconds: int
    token: str = ""

    @property
    def command(self) -> Script:
        arguments = sh(t'"$process" {scaled(self.seconds)} {(self.token, json.dumps(self.probes))}')
        enter = sh(t'nsenter --net="$process/ns/net" {PYTHON} - {arguments}')
        return sh(t"{find_container(self.container)}{enter} {heredoc('END_OF_PROGRAM', _program())}")

    def value(self, output: bytes) -> Sequence[str] | None:
        with suppress(ValueError):
            return [*json.loads(output)]
        return None


def probe_from(
    tester: Tester, pod: RunningPod, probes: Sequence[Probe], seconds: int, token: str = ""
) -> Sequence[str] | None:
    """Return the value of `PodProbes`; None also if the node is unreachable."""
    fact = PodProbes(pod.container, tuple(probes), seconds, token)
    with suppress(KbootstrapError):
        return read_facts(tester.connections[pod.node], (fact,))[fact]
    return None
