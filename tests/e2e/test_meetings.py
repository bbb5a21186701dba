"""A seeded walk over interrupted operations: the next command works, or changes nothing and names one that does.

The advised `commands` are run as they are, with `--yes`. Before `node replace`, a lost host gets a new machine. `make
test-changes PART=meetings SEED=7 MEETINGS=5,11-25` takes those meetings of another walk. After a failed meeting, the
walk goes on with a new cluster. Each meeting's commands and output are in build/meetings.
"""

import json
import os
import shlex
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from pathlib import Path
from threading import Timer
from typing import Any

import pytest

from kbootstrap.facts.system.boot import ShuttingDown
from kbootstrap.lab.spec import standard
from tests.support.e2e.damage import UNHEALTHY
from tests.support.e2e.journey import Journey, as_written
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.meetings import RESTORE, Meeting, draw_meeting
from tests.support.e2e.members import voters
from tests.support.e2e.testbed import SLOWDOWN, UP_SECONDS, Outcome, Testbed
from tests.support.e2e.upgrades import cordoned, versions
from tests.support.e2e.versions import DEFAULT, NEWER
from tests.support.e2e.waiting import wait_until

SEED = os.environ.get("SEED") or "1"
_SPANS = [span.split("-") for span in (os.environ.get("MEETINGS") or "1-25").split(",")]
NUMBERS = [number for span in _SPANS for number in range(int(span[0]), int(span[-1]) + 1)]
LOGS = Path(__file__).parents[2] / "build/meetings"

SPEC = standard(name=f"{PREFIX}meet", subnet=IPv4Network("198.18.62.0/24"), workers=1)
SETTINGS = {"addons": None, "charts": None, "tenants": None, "kube_apiserver": {"shutdown_delay_seconds": 1}}
MOST_COMMANDS = 3
SETTLE_SECONDS = 60 * SLOWDOWN
REFUSED, LOCKED = (3, 4, 5), 6
STATE = (
    "find /etc/kubernetes /etc/etcd /var/lib/kbootstrap/operation.json -type f -exec sha256sum {} + | sort;"
    " readlink /opt/kbootstrap/*/current; true"
)


@dataclass(slots=True)
class Operator:
    """Runs and logs the commands of one meeting."""

    testbed: Testbed
    log: Path
    lost: str | None = None
    followed: list[str] = field(default_factory=list)

    def write(self, text: str) -> None:
        with self.log.open("a") as file:
            file.write(f"{text}\n")

    def run(self, *command: str) -> Outcome:
        """Run a command; again while the hosts still finish a script of the interrupted one."""
        deadline = time.monotonic() + SETTLE_SECONDS
        confirm = () if command[0] in ("status", "backup", "history") else ("--yes",)
        while True:
            outcome = self.testbed.run(*command, *confirm, "--json")
            self.write(f"$ {outcome.command}: exit {outcome.code} after {outcome.seconds:.0f} s\n{outcome.text}")
            assert "Traceback" not in outcome.text, outcome.text
            if outcome.code != LOCKED or time.monotonic() > deadline:
                return outcome

    def interrupt(self, command: Sequence[str], meeting: Meeting) -> None:
        """Send the signal when the phase has made its first change, or has finished on a host."""
        self.write(f"$ {shlex.join(command)}")
        with self.testbed.start(*command, "--yes", "--json") as process:
            assert process.stdout
            deadline, reached = Timer(UP_SECONDS * SLOWDOWN, process.kill), False
            deadline.start()
            try:
                for line in process.stdout:
                    self.write(line.rstrip())
                    if not reached and meeting.is_due(json.loads(line)):
                        reached = True
                        process.send_signal(meeting.signal)
                self.write(process.communicate()[1])
            finally:
                deadline.cancel()
                process.kill()
        assert reached, f"it ended with {process.returncode} before the phase {meeting.phase}: see {self.log}"
        assert process.returncode, f"{meeting.signal.name} did not interrupt it: see {self.log}"

    def is_up(self, host: str) -> bool:
        output = self.testbed.ssh(host, ShuttingDown.command, check=False)
        return bool(output) and not ShuttingDown().value(output.encode())

    def state(self) -> dict[str, str]:
        hosts = [host for host in SPEC.hosts if host != self.lost]
        wait_until(lambda: all(map(self.is_up, hosts)), seconds=120, what="an interrupted reboot has ended")
        return {**self.testbed.on_all(STATE, hosts), "inventory": self.testbed.inventory.read_text()}

    def advice_of_status(self) -> list[str] | None:
        """Return the first advised command, or None once the cluster is healthy. Waits out problems without one."""
        deadline = time.monotonic() + SETTLE_SECONDS
        while (status := self.run("status")).code != 0:
            if command := first_command(json.loads(status.out)):
                return command
            assert time.monotonic() < deadline, f"`status` advises no command: see {self.log}"
        return None

    def follow_advice(self, outcome: Outcome) -> None:
        """Run what the last command advises, or else what `status` does, until the cluster is healthy."""
        while command := advice_of(outcome) or self.advice_of_status():
            self.followed.append(shlex.join(command))
            assert len(self.followed) <= MOST_COMMANDS, f"the advice goes on: {self.followed}; see {self.log}"
            if command[:2] == ["node", "replace"] and self.lost in command:
                self.provide_machine()
            outcome = self.run(*command)
            self.followed[-1] += f" (exit {outcome.code})"
            assert outcome.code == 0 or advice_of(outcome), f"{self.followed[-1]} has no advice: see {self.log}"

    def provide_machine(self) -> None:
        if self.lost:
            self.testbed.lab.reinstall(self.lost)
            self.testbed.lab.wait_ssh([self.lost])
            self.lost = None


def first_command(report: dict[str, Any]) -> list[str] | None:
    """Return the first command that an error or one of its problems advises, unless that is `status`."""
    report = report.get("error") or report
    findings = (report, *report.get("problems", ()), *report.get("failures", ()))
    return next((command for one in findings for command in one.get("commands", ()) if command != ["status"]), None)


def advice_of(outcome: Outcome) -> list[str] | None:
    last = outcome.out[outcome.out.rfind("\n{") + 1 :]
    return first_command(json.loads(last)) if outcome.code and last else None


@pytest.fixture
def testbed(journey: Journey) -> Iterator[Testbed]:
    with journey.part(SPEC, SETTINGS) as running:
        yield running


@pytest.mark.parametrize("number", NUMBERS)
def test_the_advice_leads_to_a_healthy_cluster(testbed: Testbed, number: int) -> None:
    meeting, operator = draw_meeting(SEED, number), Operator(testbed, LOGS / f"{SEED}-{number:02}.log")
    LOGS.mkdir(parents=True, exist_ok=True)
    operator.log.write_text(f"# {meeting}\n")
    other = f"--to {NEWER if testbed.settings['cluster']['kubernetes'] == DEFAULT else DEFAULT}"
    first, second = (one.format(other_version=other).split() for one in (meeting.operation, meeting.next))
    testbed.kubectl(f"create secret generic meeting-{number} --from-literal=number={number}")
    secrets = "get secrets --output=custom-columns=:metadata.uid,:data"
    written = testbed.kubectl(secrets)
    if RESTORE in (meeting.operation, meeting.next):
        operator.run("backup", "run").expect()
    if meeting.operation == "up":
        testbed.change(
            {
                "kube_scheduler": {"extra_args": {"log-flush-frequency": f"{number}s"}},
                "kubelet": {"config": {"maxPods": 50 + number}},
            }
        )

    operator.interrupt(first, meeting)
    if meeting.lost:
        testbed.lab.power_off(meeting.lost)
        operator.lost = meeting.lost
    operator.run("status").expect(UNHEALTHY)
    before, outcome = operator.state(), operator.run(*second)
    try:
        assert outcome.code not in REFUSED or operator.state() == before, "the refused command changed something"
        operator.follow_advice(outcome)
    finally:
        testbed.note(f"{meeting}: exit {outcome.code}; advice: {operator.followed}")
        operator.write(f"# exit {outcome.code}; advice: {operator.followed}")
    assert testbed.kubectl(secrets) == written
    complete_cluster(operator, meeting)
    assert (voters(testbed, "cp1"), len(versions(testbed)), cordoned(testbed)) == (testbed.control_planes, 1, [])


def complete_cluster(operator: Operator, meeting: Meeting) -> None:
    """Undo what the meeting has asked for and a healthy cluster may keep: a drained or removed host, pending edits."""
    testbed = operator.testbed
    for host in cordoned(testbed):
        if f"node drain {host}" in (meeting.operation, meeting.next):
            operator.run("node", "resume", host).expect()
    if as_written(testbed).spec != SPEC or meeting.next == "resume --abandon":
        operator.provide_machine()
        testbed.change({"hosts": testbed.settings["hosts"]})
        operator.run("up", "--revert").expect()
