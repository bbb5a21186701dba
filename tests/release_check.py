"""Run what a release needs: `make release-check`, or only its `PART=a,b`. Each part runs alone, in under 90 minutes."""

import os
import subprocess
import sys
from functools import partial

from tests.run_suites import run_each
from tests.suites import SUITES, TESTS

PARTS = {
    "test": "test",
    "local": "test-journey-local",
    "coverage": "coverage",
    **{name.removeprefix("journey-"): f"test-{name}" for name, suite in SUITES.items() if suite.is_journey},
    "takeover": "test-releases PART=takeover_latest,takeover,takeover_bundles",
    "conformance": "test-releases PART=conformance",
    # Together, the two forwarding methods can exceed the limit on a slow machine.
    **{f"lvs-{method}": f"test-platforms PART=mixed_lab PYTEST_ADDOPTS=-k[{method}]" for method in ("nat", "dr")},
    "vagrant": "test-platforms PART=vagrant/validate,vagrant/cluster",
    "arm64": "test-platforms PART=arm64",
}
"""The arguments of `make` for each part."""


def passes(part: str) -> bool:
    return subprocess.call(["make", "PART=", *PARTS[part].split()], cwd=TESTS.parent) == 0


def main() -> int:
    wanted = os.environ.get("PART", "").replace(",", " ").split() or PARTS
    if unknown := [part for part in wanted if part not in PARTS]:
        sys.exit(f"release-check has no part {', '.join(unknown)}; its parts are: {' '.join(PARTS)}")
    return run_each({f"release-check PART={part}": partial(passes, part) for part in wanted})


if __name__ == "__main__":
    sys.exit(main())
