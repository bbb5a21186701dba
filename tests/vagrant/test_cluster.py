"""The smallest cluster on machines that Vagrant made."""

from collections.abc import Iterator

import pytest

from tests.support.vagrant.machines import machines
from tests.support.vagrant.project import Project

DIAGNOSTICS = """\
ps -e --cumulative --sort=-time -o bsdtime,etime,comm | head
sudo journalctl --no-pager --unit=kube-apiserver --unit=kube-watchdog --grep='^F[0-9]|exited|restarting'
sudo journalctl --no-pager --lines=40
"""
"""Shows what used the CPU and why the apiserver exited, before the machines are destroyed."""


@pytest.fixture(scope="module", autouse=True)
def single(vagrant: Project) -> Iterator[Project]:
    with machines(vagrant, "single"):
        vagrant.kbootstrap("preflight").expect()
        up = vagrant.kbootstrap("up")
        if up.code:
            vagrant.note(vagrant.vagrant("ssh", "cp1", "--command", DIAGNOSTICS).text)
        up.expect(0, "is ready")
        yield vagrant


def test_a_cluster_comes_up_and_stays_as_it_is(single: Project) -> None:
    single.kbootstrap("plan").expect(0, "Nothing to change")
    single.kbootstrap("up").expect(0, "Nothing to change")
    single.kbootstrap("status").expect(0, "healthy")


@pytest.mark.parametrize("part", ["hosts-only", "live-only"])
def test_verify_passes(single: Project, part: str) -> None:
    single.kbootstrap("verify", f"--{part}").expect(0, "tests passed")
