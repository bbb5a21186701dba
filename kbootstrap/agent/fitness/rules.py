"""Pure decisions: what a host checks, and when it gives its virtual IPs up. Times are in seconds."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from kbootstrap.agent.fitness.config import ALIVE, OTHERS, USEFUL, Config
from kbootstrap.agent.results import Outcome

FAILURES = 2
"""Consecutive failed attempts that make a host unfit, so that a reload or an etcd election does not."""


class Rule(NamedTuple):
    """A check. `retry` replaces `interval` after the first failure, and `rise` successes make the host fit again."""

    urls: Sequence[str]
    timeout: float
    interval: float
    retry: float
    rise: int
    in_turn: Sequence[str] = ()
    """If set, any response from any server is enough, and only one of these is tried while that succeeds."""
    turn_timeout: float = 0


class Verdict(NamedTuple):
    """Whether the host is fit by one rule, and the number of consecutive attempts that contradict that."""

    is_fit: bool = True
    streak: int = 0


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
            urls, 0.7 * scale, 0.5, retry=0, rise=3, in_turn=urls[: len(config.peers)], turn_timeout=0.3 * scale
        )
    return rules


def next_attempt(rule: Rule, verdict: Verdict, turn: int) -> tuple[Sequence[str], float]:
    """Return the URLs to check next, and their timeout."""
    if rule.in_turn and verdict == Verdict():
        return [rule.in_turn[turn % len(rule.in_turn)]], rule.turn_timeout
    return rule.urls, rule.timeout


def passes(rule: Rule, outcomes: Collection[Outcome | None]) -> bool:
    """Whether an attempt has succeeded; None is a pending check. A refusal shows a working path to a booting host."""
    if rule.in_turn:
        return Outcome.OK in outcomes or Outcome.REFUSED in outcomes
    return all(outcome is Outcome.OK for outcome in outcomes)


def decide(rule: Rule, verdict: Verdict, outcomes: Collection[Outcome | None]) -> tuple[Verdict, float]:
    """Return the verdict after an attempt, and the pause before the next.

    The agent's own errors and untrusted certificates never make a host unfit: all hosts are likely to share them.
    """
    is_good = passes(rule, outcomes) or Outcome.UNKNOWN in outcomes or Outcome.UNTRUSTED in outcomes
    if not is_good and Outcome.LATE in outcomes:
        return verdict, rule.interval
    if is_good == verdict.is_fit or verdict.streak + 1 >= (rule.rise if is_good else FAILURES):
        return Verdict(is_good), rule.interval
    return Verdict(verdict.is_fit, verdict.streak + 1), rule.interval if is_good else rule.retry
