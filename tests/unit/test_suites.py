"""Every end-to-end test runs in exactly one suite, and journeys draw from them."""

import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.e2e.variants import not_drawn
from tests.run_suites import pytest_command
from tests.suites import BEFORE_A_RELEASE, JOURNEYS, MAX_MINUTES, SUITES, TESTS, Suite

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
    assert suite.minutes < MAX_MINUTES or name in ("arm64", "meetings", "history", "kubeadm")


@pytest.mark.long
@pytest.mark.parametrize("module", SPLIT, ids=lambda path: str(path.relative_to(TESTS)))
def test_selections_run_each_test_of_a_split_module_once(module: Path) -> None:
    suites = [replace(suite, modules=module.stem.removeprefix("test_")) for suite in suites_of(module).values()]
    selected = [test for suite in suites for test in collect(suite)]
    assert sorted(selected) == sorted(collect(replace(suites[0], select="")))


@pytest.mark.parametrize("name", JOURNEYS)
def test_every_part_of_a_journey_exists_and_is_drawn(name: str) -> None:
    journey = JOURNEYS[name]
    assert set(journey.as_suite(journey.parts).paths) <= set(MODULES)
    assert {part for seed in range(20) for part in journey.draw_parts(str(seed))} == set(journey.parts)


def test_a_part_has_the_same_variants_alone_as_in_its_journey() -> None:
    def items(module: str, mark: object) -> list:
        return [SimpleNamespace(n=n, path=Path(module), get_closest_marker=lambda _: mark) for n in range(9)]

    two = pytest.mark.variant("damage", draw=2)
    part = items("b", two) + items("b", None)
    assert len(not_drawn(part, "1")) == 7
    assert not_drawn(items("a", two) + part, "1")[7:] == not_drawn(part, "1") != not_drawn(part, "2")


def test_a_release_needs_every_journey() -> None:
    assert {*JOURNEYS} < {*BEFORE_A_RELEASE} <= {*JOURNEYS, *SUITES}
