"""Every end-to-end test runs in exactly one suite."""

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.run_suites import pytest_command
from tests.suites import MAX_MINUTES, SUITES, TESTS, Suite

MODULES = sorted(path for directory in ("e2e", "vagrant") for path in (TESTS / directory).rglob("test_*.py"))
SPLIT = sorted({path for suite in SUITES.values() if suite.select for path in suite.paths})


def suites_of(module: Path) -> dict[str, Suite]:
    return {name: suite for name, suite in SUITES.items() if module in suite.paths}


def collect(suite: Suite) -> list[str]:
    """The ids of the tests that a suite runs; there must be some."""
    command = [*pytest_command(suite), "--collect-only"]
    done = subprocess.run(command, cwd=TESTS.parent, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout
    return [line for line in done.stdout.splitlines() if "::" in line]


@pytest.mark.parametrize("module", MODULES, ids=lambda path: str(path.relative_to(TESTS)))
def test_a_module_is_in_one_suite_or_split_by_selections(module: Path) -> None:
    suites = suites_of(module)
    assert suites, "add it to a suite in tests/suites.py"
    assert len(suites) == 1 or all(suite.select for suite in suites.values()), f"it runs twice: {list(suites)}"


@pytest.mark.parametrize("name", SUITES)
def test_a_suite_has_existing_modules_and_is_short(name: str) -> None:
    suite = SUITES[name]
    assert suite.paths
    assert [path for path in suite.paths if path not in MODULES] == []
    assert suite.minutes < MAX_MINUTES or name == "arm64"


@pytest.mark.slow
@pytest.mark.parametrize("module", SPLIT, ids=lambda path: str(path.relative_to(TESTS)))
def test_selections_run_each_test_of_a_split_module_once(module: Path) -> None:
    suites = [replace(suite, modules=module.stem.removeprefix("test_")) for suite in suites_of(module).values()]
    selected = [test for suite in suites for test in collect(suite)]
    assert sorted(selected) == sorted(collect(replace(suites[0], select="")))
