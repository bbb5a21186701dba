"""The last pass of each suite, and of each part of a journey. Only tests/run_suites.py writes `passes.json`."""

import json
import subprocess
from collections import defaultdict
from dataclasses import asdict, dataclass
from pathlib import Path
from xml.etree import ElementTree as ET

FILE = Path(__file__).with_suffix(".json")
PRODUCT = ("kbootstrap", "addons", "playbooks", "templates")
STAND_INS = "kbootstrap/lab/likeness"
"""The recipes of test hosts. They are fixtures, and no code in them runs on a real host or in an operation."""


@dataclass(frozen=True, slots=True)
class Pass:
    """A run without a failure. `variables` are those that selected its tests or scaled its timeouts."""

    commit: str
    seconds: int
    variables: str


def read_passes(file: Path = FILE) -> dict[str, Pass]:
    return {name: Pass(**one) for name, one in json.loads(file.read_text()).items()}


def record_passes(new: dict[str, Pass], file: Path = FILE) -> None:
    passes = {name: asdict(one) for name, one in (read_passes(file) | new).items()}
    file.write_text(json.dumps(passes, indent=2, sort_keys=True) + "\n")


def clean_commit(file: Path = FILE) -> str | None:
    """Return the commit of the checkout, or None if anything but the record differs from it."""

    def git(*arguments: str) -> str:
        return subprocess.run(["git", *arguments], cwd=file.parent, capture_output=True, text=True, check=False).stdout

    if git("status", "--porcelain", "--", ":/", f":!{file.name}"):
        return None
    return git("rev-parse", "--short=8", "HEAD").strip() or None


def is_current(commit: str, file: Path = FILE) -> bool:
    """Whether the product in the checkout is that of a commit. Tests, fixtures and documents may differ."""
    diff = ["git", "diff", "--quiet", commit, "--", *(f":/{path}" for path in PRODUCT), f":/!{STAND_INS}"]
    return subprocess.run(diff, cwd=file.parent, capture_output=True, check=False).returncode == 0


def passed_modules(junit: str) -> dict[str, float]:
    """Return the seconds of each module in a JUnit report in which no test failed or was skipped."""
    seconds: dict[str, float] = defaultdict(float)
    failed = set()
    for case in ET.fromstring(junit).iter("testcase"):
        module = case.get("classname", "").rpartition(".test_")[2]
        if not module:  # an interrupted test; the exit code hides the interrupt if the lab's cleanup fails too
            return {}
        seconds[module] += float(case.get("time", 0))
        if any(child.tag in ("failure", "error", "skipped") for child in case):
            failed.add(module)
    return {module: taken for module, taken in seconds.items() if module not in failed}
