"""In CI a skipped test fails, unless it is marked `optional`."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """\
import pytest

@pytest.fixture
def binary():
    pytest.skip("etcd is not in the cache")

def test_fixture(binary): ...

def test_body():
    pytest.skip("there is no tcsh")

@pytest.mark.skipif(True, reason="nginx is not installed")
def test_marker(): ...

@pytest.mark.optional
def test_optional():
    pytest.skip("the kernel lacks netem")

@pytest.mark.xfail
def test_expected_failure():
    assert False
"""


@pytest.mark.parametrize(
    ("ci", "code", "summary"),
    [("", 0, "4 skipped, 1 xfailed"), ("true", 1, "1 failed, 1 skipped, 1 xfailed, 2 errors")],
)
def test_skips_fail_in_ci(ci: str, code: int, summary: str, tmp_path: Path) -> None:
    shutil.copy(Path(__file__).parents[1] / "conftest.py", tmp_path)
    (tmp_path / "test_it.py").write_text(TESTS)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-ra", "--override-ini=markers=optional"],
        cwd=tmp_path,
        env={**os.environ, "CI": ci, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, re.sub(r" in .*", "", done.stdout.splitlines()[-1])) == (code, summary), done.stdout
    assert "etcd is not in the cache" in done.stdout
