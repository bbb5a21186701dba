"""The commands of `kube-endpoint` that change nginx's list. They work without the watcher."""

from __future__ import annotations

from time import monotonic

from kbootstrap.agent.client import Client
from kbootstrap.agent.endpoint.config import Config
from kbootstrap.agent.endpoint.health import READY, Health
from kbootstrap.agent.endpoint.proxy import Proxy
from kbootstrap.agent.endpoint.rules import CHECK_TIMEOUT, SUCCESSES
from kbootstrap.agent.endpoint.store import Store
from kbootstrap.agent.loop import Loop
from kbootstrap.agent.results import CheckOutcome
from kbootstrap.agent.system import Failure, log
from kbootstrap.agent.tls import Tls

RETRY_INTERVAL = 0.25
ATTEMPTS = 3


class Commands:
    """Takes apiservers out of the proxy and puts them back. Each method raises Failure."""

    def __init__(self, config: Config, store: Store) -> None:
        self._store, self._loop, self._tls = store, Loop(), Tls(config.ca)
        self._proxy, self._timeout = Proxy(config, store, self._loop), CHECK_TIMEOUT * config.scale

    def write_list(self) -> None:
        """Write nginx's list."""
        with self._proxy.lock():
            self._proxy.write_list()

    def reload(self) -> None:
        """Reload nginx with the current list."""
        with self._proxy.lock():
            self._proxy.reload()

    def take_out(self, address: str, seconds: int) -> None:
        """Exclude an apiserver for at most `seconds`, if another one is ready."""
        with self._proxy.lock():
            marker = self._store.in_maintenance().get(address)
            try:
                self._require_another(address)
                self._store.mark(address, seconds, marker.since if marker else "")
                self._proxy.update()
            except Failure as error:
                if not marker:
                    self._store.unmark(address)
                raise Failure(f"{address} stays in: {error}") from error
        log(f"{address} is out, for {seconds} s at the most")

    def put_in(self, address: str, seconds: int) -> None:
        """End an apiserver's maintenance at once, and wait at most `seconds` until it gets connections."""
        with self._proxy.lock():
            if address in self._store.in_maintenance():
                self._store.set_health(address, Health(False, "coming back"))
            self._store.unmark(address)
        try:
            self._wait_until_ready(address, seconds)
            with self._proxy.lock():
                if address in self._store.in_maintenance():
                    raise Failure("it was taken out again")
                self._store.set_health(address, READY)
                self._proxy.update()
        except Failure as error:
            raise Failure(f"{address} is not in: {error}") from error
        log(f"{address} is in")

    def _require_another(self, leaving: str) -> None:
        excluded = {leaving, *self._store.in_maintenance()}
        clients = {
            address: Client(self._store.url(address), self._tls)
            for address, health in self._store.health().items()
            if health.is_ready and address not in excluded
        }
        reasons = ""
        for _ in range(ATTEMPTS if clients else 0):
            results = self._loop.check(clients, self._timeout)
            if any(result.outcome is CheckOutcome.OK for result in results.values()):
                return
            reasons = f" ({', '.join(f'{address}: {result.reason}' for address, result in results.items())})"
            self._loop.sleep(RETRY_INTERVAL)
        raise Failure(f"no other apiserver is in and ready{reasons}")

    def _wait_until_ready(self, address: str, seconds: int) -> None:
        client, deadline, successes = Client(self._store.url(address), self._tls), monotonic() + seconds, 0
        while True:
            result = self._loop.check({address: client}, self._timeout)[address]
            successes = successes + 1 if result.outcome is CheckOutcome.OK else 0
            if successes == SUCCESSES:
                return
            if monotonic() >= deadline:
                reason = result.reason or "ok"
                raise Failure(f"no {SUCCESSES} consecutive successful checks within {seconds} s ({reason})")
            self._loop.sleep(RETRY_INTERVAL)
