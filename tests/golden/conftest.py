"""`pytest tests/golden --update-golden` regenerates the golden files."""

import pytest

import tests.support.local  # noqa: F401 (keeps these tests from connecting to other hosts)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--update-golden", action="store_true", help="regenerate the golden files")


@pytest.fixture
def update_golden(request: pytest.FixtureRequest) -> bool:
    return bool(request.config.getoption("--update-golden"))
