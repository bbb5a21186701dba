"""Runs scripts on many hosts in parallel."""

import time
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.shell import Script, sh
from kbootstrap.verify.remote import MAX_CONCURRENT, Remote

SECONDS = 30.0


@dataclass(frozen=True, slots=True)
class HostGroup:
    """Hosts that are queried in parallel. If none of them is reachable, the calling test is skipped."""

    remotes: dict[str, Remote]
    """The reachable hosts. A host that is lost is removed and has no result; the verification reports it once."""
    scale: float = 1.0
    """The inventory's timeout scale."""

    def run(self, script: Script, among: Collection[str] | None = None) -> dict[str, str]:
        """Run a script and return its output by host, or the error where it could not be run."""
        return self.run_each({name: script for name in self.remotes if among is None or name in among})

    def run_each(self, scripts: Mapping[str, Script], seconds: float = SECONDS) -> dict[str, str]:
        """Run a different script on each host, with a timeout of `seconds` multiplied by `self.scale`."""

        def query(name: str) -> str:
            try:
                result = self.remotes[name].run_script(scripts[name], timeout=seconds * self.scale)
            except Unreachable:
                raise
            except KbootstrapError as error:
                return error.message
            return result.text if result.ok else result.errors or result.text or f"exit code {result.exit_code}"

        return self._in_parallel(list(scripts), query)

    def clock_spread(self) -> float:
        """A lower bound on the clock skew between the hosts, in seconds, allowing for the round-trip time."""

        def offsets(name: str) -> tuple[float, float]:
            before = time.time()
            output = self.remotes[name].run_script(sh(t"date +%s.%N")).text
            return float(output) - time.time(), float(output) - before

        bounds = self._in_parallel(list(self.remotes), offsets).values()
        return max(0.0, max(low for low, _ in bounds) - min(high for _, high in bounds))

    def _in_parallel[T](self, names: list[str], query: Callable[[str], T]) -> dict[str, T]:
        def try_query(name: str) -> tuple[str, T] | None:
            try:
                return name, query(name)
            except Unreachable:
                del self.remotes[name]
                return None

        with ThreadPoolExecutor(MAX_CONCURRENT) as pool:  # an interrupted `map` cancels the pending queries
            results = dict(filter(None, pool.map(try_query, [name for name in names if name in self.remotes])))
        if not results:
            pytest.skip("none of the hosts can be reached")
        return results
