"""Runs the fitness checks: continuously for keepalived (`watch`), or one of them now (`NAME [SECONDS]`)."""

from __future__ import annotations

from time import monotonic

from kbootstrap.agent.client import Client
from kbootstrap.agent.fitness.config import Config
from kbootstrap.agent.fitness.rules import Rule, Verdict, decide, is_blind, next_attempt, passes, rules_of
from kbootstrap.agent.loop import Check, Loop
from kbootstrap.agent.system import Failure, log, remove, write
from kbootstrap.agent.tls import Tls


class Tracker:
    """Makes the attempts of one rule, one at a time."""

    def __init__(self, rule: Rule, tls: Tls, loop: Loop) -> None:
        self._rule, self._loop = rule, loop
        self._clients = {url: Client(url, tls) for url in rule.urls}
        self._checks: dict[str, Check] = {}
        self.verdict = Verdict()
        self.failure = ""
        """Why the last attempt did not succeed."""
        self.is_blind = False
        self.due = 0.0

    @property
    def state(self) -> str:
        """The verdict, for the log."""
        return "fails" if not self.verdict.is_fit else "cannot be checked" if self.is_blind else "passes"

    def advance(self) -> bool:
        """Begin an attempt if one is due. Return whether one has ended."""
        if not self._checks:
            if monotonic() < self.due:
                return False
            urls, timeout = next_attempt(self._rule, self.verdict)
            self._checks, self.due = {url: self._loop.start(self._clients[url], timeout) for url in urls}, float("inf")
        checks = self._checks.values()
        outcomes = {url: check.result.outcome if check.result else None for url, check in self._checks.items()}
        has_passed = passes(self._rule, outcomes)
        if None in outcomes.values() and not has_passed:
            return False
        self.failure = "" if has_passed else max(check.result.reason for check in checks if check.result)
        self.is_blind = is_blind(self._rule, outcomes)
        for check in checks:
            check.expire()
        for client in () if has_passed else self._clients.values():
            client.close()  # the proxy may choose a better apiserver
        self.verdict, pause = decide(self._rule, self.verdict, outcomes)
        now = monotonic()
        # On multiples of the interval, so that the rules share their wake-ups.
        self._checks, self.due = {}, now + pause - (now % pause if has_passed else 0)
        return True


def main(config: Config, arguments: list[str]) -> None:
    """Run a command. Raises Failure if a single check fails."""
    if arguments == ["watch"]:
        _watch(config)
    elif len(arguments) not in (1, 2) or not all(map(str.isdecimal, arguments[1:])):
        raise Failure("the only argument is the number of seconds for which the check must pass")
    elif rule := rules_of(config).get(arguments[0]):
        _require(config, rule, *map(int, arguments[1:]))


def _watch(config: Config) -> None:
    loop = Loop(is_daemon=True)
    # Without the CA, which this user may not be allowed to read. An untrusted certificate would be no failure anyway.
    trackers = {name: Tracker(rule, Tls(), loop) for name, rule in rules_of(config).items()}
    published: dict[str, str] = {}
    while True:
        for name, tracker in trackers.items():
            if tracker.advance() and published.get(name) != tracker.state:
                if tracker.verdict.is_fit:
                    remove(f"{config.directory}/{name}")
                else:
                    write(f"{config.directory}/{name}", "1\n")
                if name in published or tracker.is_blind:
                    log(f"{name} {tracker.state}{f': {tracker.failure}' if tracker.failure else ''}")
                published[name] = tracker.state
        loop.step(min((tracker.due for tracker in trackers.values()), default=float("inf")))


def _require(config: Config, rule: Rule, seconds: int = 1) -> None:
    """Raise Failure unless a check passes now and for `seconds`. It may fail briefly, but an unknown is no pass."""
    loop = Loop()
    tracker, end, failures = Tracker(rule, Tls(config.ca), loop), monotonic() + seconds - 1, 0
    while True:
        if tracker.advance():
            failures = failures + 1 if tracker.failure else 0
            if failures == rule.fall:
                raise Failure(tracker.failure)
            if not tracker.failure and monotonic() >= end:
                return
        loop.step(tracker.due)
