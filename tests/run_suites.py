"""Run end-to-end suites, each after installing what it needs: `python -m tests.run_suites [NAME...]`.

Without a name, list the suites and their last passes.
The Makefile calls this with `KBOOTSTRAP` set to the installed package.
"""

import argparse
import math
import os
import random
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile

from tests.e2e.versions import DEFAULT, LAB_INVENTORY, SUBSTITUTES
from tests.passes import Pass, clean_commit, is_current, passed_modules, read_passes, record_passes
from tests.suites import BEFORE_A_RELEASE, JOURNEYS, SUITES, TESTS, Suite

Command = list[str | Path]

BIN = Path(sys.executable).parent
VARIABLES = ("SEED", "STEPS", "MEETINGS", "SLOWDOWN")
"""The variables that are recorded with a pass."""


def fetch_commands(suite: Suite) -> Iterator[Command]:
    """The commands that put a suite's binaries and images into the cache."""
    fetch: Command = [BIN / "kbootstrap", "artifacts", "fetch", "--inventory", LAB_INVENTORY, "--kubernetes"]
    for version in dict.fromkeys((DEFAULT, *suite.versions)):
        yield [*fetch, version]
    if suite.artifacts:
        names = (f"{name}={SUBSTITUTES[name]}" if name in SUBSTITUTES else name for name in suite.artifacts)
        yield [*fetch, DEFAULT, *names]


def pytest_command(suite: Suite) -> Command:
    """The command that runs a suite's tests."""
    stop = ["--exitfirst"] if suite.stop_at_failure else []
    return [BIN / "pytest", "--durations=10", *stop, "-k", suite.select, *suite.paths]


def run_suite(name: str, parts: list[str]) -> bool:
    """Prepare and run a suite, a journey or some of its parts, and record what passed. Return whether all did."""
    variables = {key: os.environ[key] for key in VARIABLES if os.environ.get(key)}
    if journey := JOURNEYS.get(name):
        seed = variables.setdefault("SEED", "1" if os.environ.get("CI") else str(random.randrange(1000)))
        suite = journey.as_suite(parts or journey.draw_parts(seed))
        print(f"parts: {suite.modules}; to repeat one: make test-{name} SEED={seed} PART=NAME", flush=True)
    else:
        suite = SUITES[name]

    def run(command: Command) -> int:
        return subprocess.run(command, cwd=TESTS.parent, env=os.environ | variables, check=False).returncode

    if any(map(run, ([TESTS.parent / "scripts/install-packages", *suite.packages], *fetch_commands(suite)))):
        return False
    commit, began = clean_commit(), time.monotonic()
    with NamedTemporaryFile("r") as report:
        code = run([*pytest_command(suite), f"--junit-xml={report.name}"])
        seconds = {name: time.monotonic() - began} if code == 0 and not parts else {}
        if journey and code in (0, 1):  # otherwise it was interrupted
            seconds |= {f"{name}/{part}": taken for part, taken in passed_modules(report.read()).items()}
    # PYTEST_ADDOPTS can leave tests out, and CI must not change its checkout.
    if commit and commit == clean_commit() and not any(map(os.environ.get, ("CI", "PYTEST_ADDOPTS"))):
        shown = " ".join(f"{key}={value}" for key, value in variables.items())
        record_passes({key: Pass(commit, round(taken), shown) for key, taken in seconds.items()})
    return code == 0


def list_suites(passes: dict[str, Pass]) -> Iterator[str]:
    """Yield a line for each journey, part and suite, with its last pass or else its estimated duration."""

    def line(label: str, key: str, estimate: str = "", summary: str = "") -> str:
        last = passes.get(key)
        duration, commit = (f"{math.ceil(last.seconds / 60)} min", last.commit) if last else (estimate, "-")
        commit += "*" if last and not is_current(last.commit) else ""
        variables = f" ({last.variables})" if last and last.variables else ""
        return f"  {label:<30}{duration:>8}  {commit:<11}{(summary + variables).strip()}".rstrip()

    yield f"  {'COMMAND':<30}{'TIME':>8}  LAST PASS  (~ marks an estimate, * a product that has changed since)"
    for name, suite in (JOURNEYS | SUITES).items():
        yield line(f"make test-{name}", name, f"~{suite.minutes} min", suite.summary)
        for part in JOURNEYS[name].parts if name in JOURNEYS else ():
            yield line(f"     PART={part}", f"{name}/{part}")


def due_for_release(passes: dict[str, Pass]) -> list[str]:
    """Return the journeys and suites that a release needs, and that have not passed with this product."""
    return [name for name in BEFORE_A_RELEASE if name not in passes or not is_current(passes[name].commit)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help="a suite or a journey; `long`, `journeys` or `release`"
    )
    names = parser.parse_args().names
    if not names:
        print("\n".join(list_suites(read_passes())))
        return 0
    if len(names) == 1:
        groups = {"long": list(SUITES), "journeys": list(JOURNEYS), "release": due_for_release(read_passes())}
        names = groups.get(names[0], names)
    if unknown := [name for name in names if name not in SUITES | JOURNEYS]:
        parser.exit(2, f"no suite is named {', '.join(unknown)}: `make suites` lists them\n")
    parts = os.environ.get("PART", "").replace(",", " ").split()
    for name in names:
        if unknown := [part for part in parts if name not in JOURNEYS or part not in JOURNEYS[name].parts]:
            parser.exit(2, f"{name} has no part {', '.join(unknown)}: `make suites` lists them\n")
    if os.geteuid() != 0:
        parser.exit(1, "the lab's hosts need root: run this with sudo\n")
    summary, failed = [], False
    for name in names:
        print(f"== make test-{name}", flush=True)
        began = time.monotonic()
        passed = run_suite(name, parts)
        minutes = math.ceil((time.monotonic() - began) / 60)
        summary.append(f"test-{name:<20}{'passed' if passed else 'FAILED':<7}{minutes:>4} min")
        failed |= not passed
    print("", *summary, sep="\n")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
