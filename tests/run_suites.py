"""Run end-to-end suites, each after installing what it needs: `python -m tests.run_suites [NAME...]`.

Without a name, list the suites. The Makefile calls this with `KBOOTSTRAP` set to the installed package.
"""

import argparse
import math
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from tests.e2e.versions import DEFAULT, LAB_INVENTORY, SUBSTITUTES
from tests.suites import SUITES, TESTS, Suite

Command = list[str | Path]

BIN = Path(sys.executable).parent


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


def run_suite(suite: Suite) -> bool:
    """Prepare and run a suite; return whether it passed."""
    install: Command = [TESTS.parent / "scripts/install-packages", *suite.packages]
    commands = (install, *fetch_commands(suite), pytest_command(suite))
    return all(subprocess.run(command, cwd=TESTS.parent, check=False).returncode == 0 for command in commands)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a suite, or `long` for all of them")
    names = parser.parse_args().names
    if not names:
        for name, suite in SUITES.items():
            print(f"  make test-{name:<20}{suite.minutes:>3} min  {suite.summary}")
        return 0
    if names == ["long"]:
        names = list(SUITES)
    if unknown := [name for name in names if name not in SUITES]:
        parser.exit(2, f"no suite is named {', '.join(unknown)}: `make suites` lists them\n")
    if os.geteuid() != 0:
        parser.exit(1, "the lab's hosts need root: run this with sudo\n")
    summary, failed = [], False
    for name in names:
        print(f"== make test-{name}", flush=True)
        began = time.monotonic()
        passed = run_suite(SUITES[name])
        minutes = math.ceil((time.monotonic() - began) / 60)
        summary.append(f"test-{name:<20}{'passed' if passed else 'FAILED':<7}{minutes:>4} min")
        failed |= not passed
    print("", *summary, sep="\n")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
