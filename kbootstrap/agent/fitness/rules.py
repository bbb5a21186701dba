"""Pure decisions: what a host checks, and when it gives its virtual IPs up. Times are in seconds."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Optional

from kbootstrap.agent.fitness.config import ALIVE, OTHERS, USEFUL, Config
from kbootstrap.agent.results import CheckOutcome

Outcomes = Mapping[str, Optional[CheckOutcome]]
"""The outcomes of an attempt by URL; None is a pending check."""

_WITNESS_SHARE, _PLAIN_SHARE = 2 / 7, 1 / 7
"""The parts of a search's timeout for its first two attempts."""


class Rule(NamedTuple):
    """A check. `retry` replaces `interval` after the first failure, and `rise` successes make the host fit again."""

    urls: Sequence[str]
    timeout: float
    interval: float
    retry: float
    rise: int
    fall: int = 2
    """Consecutive failed attempts that make a host unfit, so that a reload or an etcd election does not."""
    plain: Sequence[str] = ()
    """If set, the check is a search, for which any response is enough. These of its servers log no connection."""


class Verdict(NamedTuple):
    """Whether the host is fit by one rule, and the number of consecutive attempts that contradict that."""

    is_fit: bool = True
    streak: int = 0
    witness: str = ""
    """The server that has last responded to a search."""


def rules_of(config: Config) -> dict[str, Rule]:
    """Return a host's checks by name. An isolated host keeps a VIP for at most 1.5 s; a response takes 1 ms."""
    rules, scale = {}, config.scale
    if config.proxies:
        rules[ALIVE] = Rule([f"greeting://{proxy}" for proxy in config.proxies], scale, interval=1, retry=0.2, rise=2)
    if config.api:
        rules[USEFUL] = Rule([f"https://{config.api}/readyz"], 5 * scale, interval=2, retry=2 * scale, rise=1)
    if config.peers:
        urls = [f"tcp://{peer}" for peer in (*config.peers, *config.fallbacks)]
        rules[OTHERS if config.api else USEFUL] = Rule(
            urls, 0.7 * scale, interval=0.5, retry=0, rise=3, fall=3, plain=urls[: len(config.peers)]
        )
    return rules


def next_attempt(rule: Rule, verdict: Verdict) -> tuple[Sequence[str], float]:
    """Return the URLs to check next, and their timeout.

    A search stays with the server that responds. After a failure it tries the plain ports, and only then all.
    """
    witness = verdict.witness
    if not rule.plain or (verdict.streak > 1 if verdict.is_fit else not verdict.streak):
        return rule.urls, rule.timeout
    if verdict.is_fit and verdict.streak:
        return rule.plain, _PLAIN_SHARE * rule.timeout
    urls = [witness] if witness in rule.plain else [*rule.plain, *filter(None, [witness])]
    return urls, _WITNESS_SHARE * rule.timeout


def passes(rule: Rule, outcomes: Outcomes) -> bool:
    """Whether an attempt has succeeded."""
    return (
        bool(_responding(outcomes)) if rule.plain else all(outcome is CheckOutcome.OK for outcome in outcomes.values())
    )


def is_blind(rule: Rule, outcomes: Outcomes) -> bool:
    """Whether an attempt says nothing about the host. All hosts are likely to share such an error."""
    return not passes(rule, outcomes) and not {CheckOutcome.UNKNOWN, CheckOutcome.UNTRUSTED}.isdisjoint(
        outcomes.values()
    )


def decide(rule: Rule, verdict: Verdict, outcomes: Outcomes) -> tuple[Verdict, float]:
    """Return the verdict after an attempt, and the pause before the next. A blind one counts as a success."""
    is_good = passes(rule, outcomes) or is_blind(rule, outcomes)
    is_early = rule.plain and verdict.is_fit and verdict.streak + 1 < rule.fall  # it only widens the search
    if not is_good and CheckOutcome.LATE in outcomes.values() and not is_early:
        return verdict, rule.interval
    witness = next(iter(_responding(outcomes)), verdict.witness) if rule.plain else ""
    if is_good == verdict.is_fit or verdict.streak + 1 >= (rule.rise if is_good else rule.fall):
        return Verdict(is_good, 0, witness), rule.interval
    return Verdict(verdict.is_fit, verdict.streak + 1, witness), rule.interval if is_good else rule.retry


def _responding(outcomes: Outcomes) -> list[str]:
    """Return the servers whose host has responded. A refusal shows a working path to a host that boots."""
    return [url for url, outcome in outcomes.items() if outcome in (CheckOutcome.OK, CheckOutcome.REFUSED)]
