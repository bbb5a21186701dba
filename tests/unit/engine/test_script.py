"""The script of a task: what it reports, and that it stops at the first failure."""

import os

from kbootstrap.checks.check import polling_script
from kbootstrap.engine.script import parse_progress, task_script
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change
from kbootstrap.transport.timeouts import scaled
from tests.support.local_host import shell


def change(script: str) -> Change:
    return Change("some change", Script(script), "fingerprint")


def run_changes(*scripts: str) -> tuple[list[int], bool]:
    script = task_script([change(text) for text in scripts], Script(), "marker")
    result = shell(script.text)
    numbers = [parse_progress(line, "marker") for line in result.text.splitlines()]
    return [number for number in numbers if number is not None], result.ok


def test_every_change_is_reported_when_it_is_made() -> None:
    assert run_changes("true", "echo hello", "cd /") == ([0, 1, 2], True)


def test_nothing_is_done_after_a_failure() -> None:
    assert run_changes("true", "false; echo on", "true") == ([0], False)


def test_an_unset_variable_is_a_failure() -> None:
    assert run_changes("echo $NOT_SET_ANYWHERE") == ([], False)


def test_a_change_cannot_read_the_script_or_leak_variables() -> None:
    assert run_changes("cat; X=1", 'test -z "${X:-}"') == ([0, 1], True)


def test_changes_on_slow_hosts_have_more_time() -> None:
    waiting = change(f"echo {scaled(3)}")
    waits = [shell(task_script([waiting], "", "marker", scale=scale).text).text.split()[0] for scale in (1.0, 2.5)]
    assert waits == ["3", "8"]


def test_low_priority_tasks_are_reniced() -> None:
    niceness = [shell(task_script([change("nice")], "", "marker", low_priority=low).text).text for low in (False, True)]
    usual, lowered = (int(text.split()[0]) for text in niceness)
    assert (usual, lowered) == (os.nice(0), 19)


def test_only_marked_numbers_count_as_progress() -> None:
    assert parse_progress("marker-not 1", "marker") is None
    assert parse_progress("marker x", "marker") is None


def test_a_check_waits_until_its_probe_succeeds(tmp_path: object) -> None:
    counter = f"{tmp_path}/tries"
    probe = f'echo x >>{counter}; [ "$(wc -l <{counter})" -ge 3 ]'
    assert shell(polling_script(probe, 20, 0.01)).ok


def test_a_check_times_out_with_the_last_probe_output() -> None:
    result = shell(polling_script("echo the reason; false", 1, 0.05))
    assert not result.ok
    assert result.text == "the reason"
