"""Inventory settings for `verify`: the user's own testinfra tests."""

from pathlib import Path

from pydantic import Field

from kbootstrap.model.values.section import Section

TEST_FILES = "test_*.py"
"""The test modules of a directory, at any depth."""


class Verify(Section):
    """Your own tests, which `verify`, upgrades and drills run with the built-in ones."""

    tests: tuple[Path, ...] = Field((), description="testinfra modules, or directories with `test_*.py` files")
