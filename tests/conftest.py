"""What applies to all tests."""

import os
import signal
from collections.abc import Generator

import pytest

from kbootstrap.masking import text

os.environ.setdefault("KBOOTSTRAP_TODAY", "2026-06-01")  # before any supported release nears its end of life

pytest.register_assert_rewrite("tests.support")


def pytest_configure() -> None:
    """Programs under test get their signals, also where pytest was started in the background (nohup, `&`)."""
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(autouse=True)
def no_registered_secrets() -> None:
    """Keep the secrets that one test registers from being masked in the next."""
    text._known.clear()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """In CI, fail a skipped test: a binary that is missing there must not pass unnoticed."""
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
