"""Run end-to-end suites, each after installing what it needs: `python -m tests.run_suites [NAME...]`.

Without a name, list the suites.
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

from tests.e2e.versions import DEFAULT, LAB_INVENTORY, SUBSTITUTES
from tests.suites import BEFORE_A_RELEASE, JOURNEYS, SUITES, TESTS, Suite

Command = list[str | Path]

BIN = Path(sys.executable).parent
GROUPS = {"long": SUITES, "journeys": JOURNEYS, "release": BEFORE_A_RELEASE}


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
    """Prepare and run a suite, a journey or some of its parts. Return whether it passed."""
    environment = dict(os.environ)
    if journey := JOURNEYS.get(name):
        drawn = "1" if environment.get("CI") else str(random.randrange(1000))
        seed = environment["SEED"] = environment.get("SEED") or drawn
        suite = journey.as_suite(parts or journey.draw_parts(seed))
        print(f"parts: {suite.modules}; to repeat one: make test-{name} SEED={seed} PART=NAME", flush=True)
    else:
        suite = SUITES[name]
    install: Command = [TESTS.parent / "scripts/install-packages", *suite.packages]
    commands = (install, *fetch_commands(suite), pytest_command(suite))
    return all(subprocess.call(command, cwd=TESTS.parent, env=environment) == 0 for command in commands)


def list_suites() -> Iterator[str]:
    """Yield a line for each journey and suite, with its estimated duration, and one for each part of a journey."""
    for name, suite in (JOURNEYS | SUITES).items():
        yield f"  make test-{name:<20}{f'~{suite.minutes} min':>8}  {suite.summary}"
        for part in JOURNEYS[name].parts if name in JOURNEYS else ():
            yield f"       PART={part}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help="a suite or a journey; `long`, `journeys` or `release`"
    )
    names = parser.parse_args().names
    if not names:
        print("\n".join(list_suites()))
        return 0
    if len(names) == 1:
        names = list(GROUPS.get(names[0], names))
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
