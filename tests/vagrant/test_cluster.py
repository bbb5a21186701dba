"""The smallest cluster on machines that Vagrant made."""

from collections.abc import Iterator

import pytest

from tests.vagrant.conftest import machines
from tests.vagrant.project import Project


@pytest.fixture(scope="module", autouse=True)
def single(vagrant: Project) -> Iterator[Project]:
    with machines(vagrant, "single"):
        vagrant.kbootstrap("preflight").expect()
        vagrant.kbootstrap("up").expect(0, "is ready")
        yield vagrant


def test_a_cluster_comes_up_and_stays_as_it_is(single: Project) -> None:
    single.kbootstrap("plan").expect(0, "Nothing to change")
    single.kbootstrap("up").expect(0, "Nothing to change")
    single.kbootstrap("status").expect(0, "healthy")


@pytest.mark.parametrize("part", ["hosts-only", "live-only"])
def test_verify_passes(single: Project, part: str) -> None:
    single.kbootstrap("verify", f"--{part}").expect(0, "tests passed")
