"""A known kind of damage as a test case: what `status` must report, and how to repair it."""

from collections.abc import Sequence
from dataclasses import dataclass

from tests.support.e2e import damage
from tests.support.e2e.damage import Damage
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_for_status, wait_until_healthy

UP = "kbootstrap up"


@dataclass(frozen=True, slots=True)
class Case:
    """`status` must report all `words`. It advises `command`, or describes a manual repair that `by_hand` performs."""

    damage: Damage
    words: Sequence[str]
    command: str | None = None
    by_hand: Damage | None = None

    def run(self, testbed: Testbed) -> None:
        self.damage.do(testbed)
        try:
            reported = require_reported(testbed, *self.words)
        finally:
            if self.by_hand:
                self.by_hand.do(testbed)
        if self.command:
            require_repaired(testbed, self.command, None if self.by_hand else reported)
        else:
            wait_until_healthy(testbed)
            damage.require_data(testbed)


def blocked(hosts: str, hook: str, match: str, *words: str, ip: str = "ip") -> Case:
    """Damage by a firewall rule that drops the packets that `match`."""
    table = f"table {ip} block {{ chain firewall {{ type filter hook {hook} priority -9; {match} drop; }}; }}"
    block = Damage(hosts, f"echo '{table}' | nft --file -")
    return Case(block, words, by_hand=Damage(hosts, f"nft delete table {ip} block"))


def require_reported(testbed: Testbed, *words: str) -> list[dict[str, str]]:
    """Wait until the problems and their advice contain all `words`."""
    assert words, "without words, any report would match"

    def is_reported(found: list[dict[str, str]]) -> bool:
        text = "\n".join("{where}: {what}; next: {next}".format(**one) for one in found)
        return all(one in text for one in words)

    return wait_for_status(testbed, is_reported, what=f"status reports {words}")


def require_repaired(testbed: Testbed, command: str, reported: list[dict[str, str]] | None = None) -> None:
    """Assert that the advice is this command, and that it restores a healthy cluster with its data."""
    assert damage.follow_advice(testbed, reported) == [command]
    damage.require_data(testbed)
