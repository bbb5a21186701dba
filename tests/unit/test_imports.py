"""A name that has moved breaks long suites and benchmarks, too; nobody runs these each time."""

import importlib
from pathlib import Path

import pytest

PROJECT = Path(__file__).parents[2]
MODULES = sorted(
    ".".join(path.relative_to(PROJECT).with_suffix("").parts)
    for directory in ("tests/e2e", "benchmarks")
    for path in (PROJECT / directory).rglob("*.py")
    if path.name != "__init__.py" and ".venv" not in path.relative_to(PROJECT).parts  # that of the peers
)


@pytest.mark.parametrize("module", MODULES)
def test_every_module_finds_what_it_imports(module):
    try:
        importlib.import_module(module)
    except ModuleNotFoundError as error:  # a peer that benchmarks install for themselves
        if (error.name or "").split(".")[0] in ("kbootstrap", "tests", "benchmarks"):
            raise
