"""Draw meetings: an operation that is interrupted in one of its phases, and the command that comes next."""

import random
from dataclasses import dataclass
from signal import Signals

from tests.support.e2e.journey import IDENTITY

HOSTS = ("cp1", "cp2", "cp3", "w1")
LOSS_EVERY = 5
RESTORE = f"restore --identity {IDENTITY} --no-verify"
UPGRADE = "upgrade {other_version} --no-probes --no-verify"

OPERATIONS = {
    "up": "controllers nodes",
    UPGRADE: "apiservers controllers control-plane-nodes workers",
    "reboot --limit cp2 --limit w1": "control-plane workers",
    "node drain cp3": "drain",
    "node remove w1 --no-verify": "services network state",
    "node replace w1 --force --no-verify": "workloads programs runtime nodes",
    "node replace cp1 --force --no-verify": "services state etcd apiservers nodes",
    "certs renew --all --limit cp2": "etcd apiservers nodes",
    "rotate encryption": "apiservers compact re-encrypt",
    RESTORE: "fence aside etcd unfence controllers",
}
"""Each with the phases in which it may be interrupted."""

WITH_A_LOSS = (UPGRADE, RESTORE, "rotate encryption", "reboot --limit cp2 --limit w1", "node remove w1 --no-verify")
"""The operations that make others wait, and so could block the repair of a lost host."""

NEXT = (
    "up",
    "resume",
    "resume --rollback",
    "resume --abandon",
    "reboot --limit w1",
    "node drain cp2",
    "node remove w1 --no-verify",
    "certs renew",
    "rotate encryption --pause",
    "etcd defrag",
    "recover --no-verify",
    RESTORE,
    UPGRADE,
)


@dataclass(frozen=True, slots=True)
class Meeting:
    operation: str
    phase: str
    signal: Signals
    lost: str | None
    """The host that is lost for good at the interruption."""
    next: str

    def is_due(self, event: dict) -> bool:
        """Whether this `--json` event shows progress in the phase. A restore's rehearsal has a phase `etcd`, too."""
        is_rehearsal = self.operation == RESTORE and event.get("host") == "here"
        return event.get("phase") == self.phase and event["event"] != "PhaseStarted" and not is_rehearsal

    def __str__(self) -> str:
        lost = f", {self.lost} lost" if self.lost else ""
        return f"`{self.operation}`, {self.signal.name} in {self.phase}{lost}, then `{self.next}`"


def draw_meeting(seed: str, number: int) -> Meeting:
    """Return a walk's meeting, counted from 1. Every operation and next command has its turn before one repeats."""

    def deal(cards: list[str], dealt: int) -> str:
        rounds, position = divmod(dealt, len(cards))
        return random.Random(f"{seed}/{rounds}/{len(cards)}").sample(cards, len(cards))[position]

    choose, losses = random.Random(f"{seed}/{number}"), (number - 1) // LOSS_EVERY
    if number % LOSS_EVERY:
        operation, lost = deal([*OPERATIONS], number - 1 - losses), None
    else:
        operation, lost = deal([*WITH_A_LOSS], losses), deal([*HOSTS], losses)
    phase, signal = choose.choice(OPERATIONS[operation].split()), choose.choice((Signals.SIGINT, Signals.SIGKILL))
    return Meeting(operation, phase, signal, lost, deal([*NEXT], number - 1))
