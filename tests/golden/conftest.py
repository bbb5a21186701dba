"""`pytest tests/golden --update-golden` regenerates the golden files."""

import pytest

from tests.support.local import pytest_configure

__all__ = ["pytest_configure"]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--update-golden", action="store_true", help="regenerate the golden files")


@pytest.fixture
def update_golden(request: pytest.FixtureRequest) -> bool:
    return bool(request.config.getoption("--update-golden"))
