"""Helpers that run drills."""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from tests.support.e2e.testbed import Outcome, Testbed
from tests.support.e2e.waiting import wait_for_status

REFUSED = 5
FAILED = 7
INTERRUPTED = 7
HEALED_SECONDS = 120
"""An armed undo runs 30 s after the drill's own undo was due, and twice as late on hosts with scaled timeouts."""
DRIFT = "files changed since the last `up`"
NO_CHECKS = "/^  track_file/,/}/d"
SLOW_ADVERTS = r"s/advert_int .*/advert_int 10/;s/priority 2\(..\)$/priority \1/"
"""Breaks keepalived.conf: another host takes the VIP after three missed advertisements, 30 s. After a graceful stop it
waits 8 s, because of the low priorities: with the default ones, a 10 s interval would not delay a handover."""

MARK = "ls -d /var/lib/kbootstrap/drill 2>/dev/null || true"


def drilled(testbed: Testbed, *names: str, options: tuple[str, ...] = ()) -> tuple[Outcome, list[dict[str, Any]]]:
    """Run drills and return the command's outcome and their results."""
    outcome = testbed.run("drill", "run", *names, "--json", *options, timeout=1200)
    last = outcome.out.strip().splitlines()[-1]
    results: list[dict[str, Any]] = json.loads(last)["results"]
    for result in results:
        found = "; ".join(f"{one['limit']['what']} {one['seconds']}" for one in result["measured"])
        testbed.note(f"{result['drill']}: {result['verdict']}; {found}; steady after {result['recovery']} s")
    return outcome, results


def require_passed(testbed: Testbed, *names: str, options: tuple[str, ...] = ()) -> None:
    outcome, results = drilled(testbed, *names, options=options)
    assert [(result["drill"], result["verdict"], result["problems"]) for result in results] == [
        (name, "passed", []) for name in names
    ], outcome.text[-4000:]
    assert all(output == "" for output in testbed.on_all(MARK).values())


def require_failed(testbed: Testbed, name: str, *, match: str, options: tuple[str, ...] = ()) -> dict[str, Any]:
    outcome, [result] = drilled(testbed, name, options=options)
    assert (outcome.code, result["verdict"]) == (FAILED, "failed"), outcome.text[-4000:]
    assert re.search(match, "\n".join(result["problems"])), result["problems"]
    return result


@contextmanager
def changed(
    testbed: Testbed, hosts: Sequence[str], file: str, expression: str, reload: str, settled: Callable[[], object]
) -> Iterator[None]:
    """Temporarily edit a file on these hosts with a sed expression. `reload` runs after the edit and its reversal.
    `settled` waits for the reversal to take effect.
    """
    testbed.on_all(f"cp -p {file} {file}.kept && sed -i '{expression}' {file} && {reload}", hosts)
    try:
        yield
    finally:
        testbed.on_all(f"mv {file}.kept {file} && {reload}", hosts)
        settled()


def wait_healthy_except_drift(testbed: Testbed) -> None:
    """Wait until `status` reports nothing but the files that a test has edited."""

    def only_drift(found: list[dict[str, str]]) -> bool:
        return all(problem["what"].startswith(DRIFT) for problem in found)

    wait_for_status(testbed, only_drift, what="the cluster is healthy, except for drift")


def leads(testbed: Testbed, host: str) -> bool:
    """Whether the host's etcd member is the leader."""
    status = json.loads(testbed.ssh(host, "etcdctl endpoint status --write-out=json"))[0]["Status"]
    return bool(status["leader"] == status["header"]["member_id"])
