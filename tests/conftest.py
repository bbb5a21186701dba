"""In CI a skipped test fails: a binary that is missing there must not pass unnoticed."""

import os
from collections.abc import Generator

import pytest


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    skipped = report.skipped and not hasattr(report, "wasxfail")
    if skipped and os.environ.get("CI") and not item.get_closest_marker("optional"):
        *_, reason = report.longrepr  # type: ignore[misc]
        report.outcome = "failed"
        report.longrepr = (
            f"{reason}\nTests are not skipped in CI. Have the Makefile or tests/suites.py install what is missing;"
            " mark the test `optional` only if it cannot be installed."
        )
    return report
