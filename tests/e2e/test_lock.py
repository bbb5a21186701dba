"""A concurrent run is refused with the name of the lock's holder; a killed run leaves no lock."""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

LOCKED = 6
SLOW = """\
name: slow
phases:
  - phase: wait
    hosts: all
    steps:
      - command: {title: wait, run: sleep 60, unless: test -e /run/never}
"""


@contextmanager
def slow_run(testbed: Testbed) -> Iterator[subprocess.Popen[str]]:
    """A run that holds the lock of every host for a minute, unless it is killed."""
    playbook = testbed.directory / "slow.yml"
    playbook.write_text(SLOW)
    with testbed.start("playbook", "run", str(playbook)) as process:
        try:
            wait_until(lambda: is_locked(testbed), seconds=60, what="the lock is taken")
            yield process
        finally:
            process.kill()


def is_locked(testbed: Testbed) -> bool:
    return lock_states(testbed) == {"held"}


def is_free(testbed: Testbed) -> bool:
    return lock_states(testbed) == {"free"}


def lock_states(testbed: Testbed) -> set[str]:
    return set(testbed.on_all("flock --nonblock /run/kbootstrap/lock true && echo free || echo held").values())


def test_a_second_run_is_refused_with_the_firsts_owner_and_age(shared: Testbed) -> None:
    with slow_run(shared):
        refused = shared.run("up").expect(LOCKED, "root@", "playbook run", "unlock")
        assert re.search(r"started \d+ s ago \(run \d{8}-\d{6}-", refused.text)
        assert "Traceback" not in refused.text
        shared.run("plan").expect(0)  # read-only commands need no lock


def test_the_lock_of_a_run_that_was_killed_is_free_at_once(shared: Testbed) -> None:
    with slow_run(shared) as process:
        process.send_signal(signal.SIGKILL)
        process.wait()
        wait_until(lambda: is_free(shared), seconds=5, what="the lock is free")
    shared.run("up").expect(0, "Nothing to change")


def test_a_lock_can_be_broken(shared: Testbed) -> None:
    with slow_run(shared) as process:
        shared.run("unlock", "--yes").expect(0, "root@", "playbook run", "Released: ")
        shared.run("up").expect(0, "Nothing to change")
        assert process.poll() is None
    shared.run("unlock", "--yes").expect(0, "Nothing is locked")


def test_the_history_has_the_runs(shared: Testbed) -> None:
    shared.run("history").expect(0, "up", "ok", "playbook run", "cut short")
