"""`kube-endpoint watch`: checks the apiservers, and carries out what the rules decide."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from time import monotonic

from kbootstrap.agent.client import Client
from kbootstrap.agent.endpoint.config import Config
from kbootstrap.agent.endpoint.connections import close_connections
from kbootstrap.agent.endpoint.health import LAST_RESORT, RECOVERING, Health, choose
from kbootstrap.agent.endpoint.proxy import Proxy
from kbootstrap.agent.endpoint.rules import CHECK_TIMEOUT, FINAL_CHECK_TIMEOUT, History, Round, State, decide
from kbootstrap.agent.endpoint.service import NO_RULES, RENEW_SECONDS, service_rules
from kbootstrap.agent.endpoint.store import Store
from kbootstrap.agent.loop import Check, Loop
from kbootstrap.agent.programs import run
from kbootstrap.agent.system import Failure, log
from kbootstrap.agent.tls import Tls

RELOAD_BACKOFF = 10


class Watcher:
    """Keeps the host's proxy and its rules for the `kubernetes` Service on the healthy apiservers."""

    def __init__(self, config: Config, store: Store) -> None:
        self._config, self._store, self._loop = config, store, Loop(is_daemon=True)
        self._proxy, self._tls = Proxy(config, store, self._loop), Tls(config.ca)
        self._clients = {address: Client(store.url(address), self._tls) for address in store.lines}
        self._final_checks: dict[str, Check] = {}
        self._state = State(dict.fromkeys(store.lines, History()))
        self._rules, self._renew_at, self._reload_at = "", 0.0, 0.0

    def watch(self, interval: float) -> None:
        """Check at this interval, forever."""
        self._loop.sleep(interval * os.urandom(1)[0] / 256)  # so that hosts do not all check at the same moment
        while True:
            began = monotonic()
            self._loop.sleep(began + self._round(interval) - monotonic())

    def _round(self, interval: float) -> float:
        seen = self._observe()
        self._state, actions = decide(self._state, seen, monotonic(), interval, self._config.scale)
        chosen = choose({**seen.health, **actions.changes}, seen.in_maintenance)
        # The reload comes last, as it takes a second on a busy host. nginx passes clients of a dead host on by itself.
        self._route_service(chosen)
        for address, why in actions.close.items():
            self._close(address, why)
        if actions.changes or (monotonic() >= self._reload_at and not self._proxy.serves(chosen)):
            self._commit(seen.health, actions.changes)
        for address in actions.final_checks:
            client = Client(self._store.url(address, "?exclude=shutdown"), self._tls, keep_alive=False)
            self._final_checks[address] = self._loop.start(client, FINAL_CHECK_TIMEOUT * self._config.scale)
        return actions.interval

    def _observe(self) -> Round:
        results = self._loop.check(self._clients, CHECK_TIMEOUT * self._config.scale)
        final = {address: check.result for address, check in self._final_checks.items() if check.result}
        for address in final:
            del self._final_checks[address]
        return Round(results, final, self._store.health(), self._store.in_maintenance())

    def _route_service(self, chosen: Sequence[str]) -> None:
        if not self._config.services:
            return
        closed = [address for address, history in self._state.histories.items() if history.is_closed]
        rules = service_rules(self._config.services, self._store.ports, chosen, closed)
        if rules == self._rules and (rules == NO_RULES or monotonic() < self._renew_at):
            return
        self._rules, self._renew_at = rules, monotonic() + RENEW_SECONDS
        try:
            run("nft", "--file", "-", stdin=rules, scale=self._config.scale)
        except Failure as error:
            log(f"the rules for the kubernetes Service could not be updated: {error}")

    def _close(self, address: str, why: str) -> None:
        if not self._config.pidfile:
            return
        try:
            count = close_connections(f"{address}:{self._store.ports[address]}", self._config.user, self._config.scale)
            log(f"{address} {why}, connections ended: {count}")
        except Failure as error:
            log(f"{address} {why}, but its connections stay open: {error}")

    def _commit(self, before: Mapping[str, Health], changes: Mapping[str, Health]) -> None:
        try:
            with self._proxy.lock():
                self._record(before, changes)
                self._proxy.update()
        except (Failure, OSError) as error:
            log(f"nginx keeps its old list: {error}")
            self._reload_at = monotonic() + RELOAD_BACKOFF

    def _record(self, before: Mapping[str, Health], changes: Mapping[str, Health]) -> None:
        current = self._store.health()
        for address, health in changes.items():
            if current[address] != before[address]:
                continue  # `kube-endpoint in` has a newer verdict
            self._store.set_health(address, health)
            if health.reason != RECOVERING:
                is_unready = not health.is_ready or health.reason.endswith(LAST_RESORT)
                log(f"{address} is {'unready: ' if is_unready else ''}{health.reason}")
        for address, marker in self._store.markers().items():
            if marker.seconds_left <= 0:
                self._store.unmark(address)
                log(f"{address} was taken out for maintenance, and its marker has expired")
