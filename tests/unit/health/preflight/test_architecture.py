"""Preflight on arm64 hosts."""

from pathlib import Path

import pytest

from kbootstrap.facts.system.command import Succeeds
from kbootstrap.health.preflight.machine import HAS_MEMORY_CGROUP, IS_64_BIT
from tests.support.local_host import shell
from tests.support.preflight_facts import errors_of


def test_an_arm64_host_passes() -> None:
    assert errors_of("w1", arch="aarch64") == []


@pytest.mark.parametrize(("fact", "words"), [(IS_64_BIT, "arm64 edition"), (HAS_MEMORY_CGROUP, "cgroup_enable=memory")])
def test_the_pitfalls_of_a_raspberry_pi(fact: Succeeds, words: str) -> None:
    [problem] = errors_of("w1", {fact: False}, arch="aarch64")
    assert words in (problem.hint or "")


@pytest.mark.parametrize(("controllers", "found"), [("cpu memory pids\n", True), ("cpu pids\n", False), (None, True)])
def test_the_memory_cgroup_is_detected(tmp_path: Path, controllers: str | None, found: bool) -> None:
    if controllers:
        (tmp_path / "cgroup.controllers").write_text(controllers)
    command = HAS_MEMORY_CGROUP.command.replace("/sys/fs/cgroup", str(tmp_path))
    assert shell(command).ok is found
