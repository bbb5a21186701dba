"""A known kind of damage as a test case: what `status` must report, and what leads back to a healthy cluster."""

from collections.abc import Sequence
from dataclasses import dataclass

from tests.e2e import damage
from tests.e2e.bed import Bed
from tests.e2e.conftest import wait_until
from tests.e2e.damage import Damage

UP = "kbootstrap up"


@dataclass(frozen=True, slots=True)
class Case:
    """`status` reports all `words`. Its advice is the `command`; or it is a task in words, which is done `by_hand`."""

    damage: Damage
    words: Sequence[str]
    command: str | None = None
    by_hand: Damage | None = None

    def run(self, bed: Bed) -> None:
        self.damage.do(bed)
        try:
            require_reported(bed, *self.words)
        finally:
            if self.by_hand:
                self.by_hand.do(bed)
        if self.command:
            require_repaired(bed, self.command)
        else:
            require_reported(bed)
            damage.require_data(bed)


def blocked(hosts: str, hook: str, match: str, *words: str) -> Case:
    """A firewall drops the packets that `match`, until it is opened."""
    table = f"table ip block {{ chain firewall {{ type filter hook {hook} priority -9; {match} drop; }}; }}"
    block = Damage(hosts, f"echo '{table}' | nft --file -")
    return Case(block, words, by_hand=Damage(hosts, "nft delete table ip block"))


def require_reported(bed: Bed, *words: str) -> str:
    """Waits until the problems and their advice contain all `words`; without any, until there is no problem."""
    reports = []

    def is_reported() -> bool:
        reports.append("\n".join("{where}: {what}; next: {next}".format(**one) for one in damage.problems(bed)))
        return all(one in reports[-1] for one in words) if words else not reports[-1]

    try:
        wait_until(is_reported, seconds=120, what=f"status reports {words or 'no problem'}")
    except AssertionError as error:
        raise AssertionError(f"{error}\n{reports[-1:]}") from None
    return reports[-1]


def require_repaired(bed: Bed, command: str) -> None:
    """The advice is this command, and leads back to a healthy cluster with its data."""
    assert damage.follow_advice(bed) == [command]
    damage.require_data(bed)
