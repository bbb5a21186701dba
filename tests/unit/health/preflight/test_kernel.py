"""Preflight findings for kernels that deny what a node needs, or stack AppArmor labels."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.health.preflight import kernel
from kbootstrap.health.preflight.software import IN_CONTAINER, IS_MANAGED
from kbootstrap.model.sections.settings import Settings
from kbootstrap.model.versions import Version
from kbootstrap.shell import Script
from tests.support.local_host import read_here
from tests.support.preflight_facts import cluster, facts

Changed = dict[Fact[Any], object]
LXC: Changed = {kernel.READS_KERNEL_LOG: False, kernel.can_have("kernel.panic", "10"): False}
UNPRIVILEGED: Changed = {**LXC, kernel.IN_INITIAL_USER_NAMESPACE: False}
GATE = {"kubelet": {"config": {"featureGates": {"KubeletInUserNamespace": True}}}}


def found(changed: Changed, minor: int = 36, **settings: Any) -> list[Problem]:
    of = replace(cluster(Settings.model_validate(settings)), kubernetes=Version(1, minor, 1))
    return list(kernel.check_kernel(of, of.host("w1"), facts(of, of.host("w1"), changed)))


def test_a_container_that_permits_everything_passes() -> None:
    assert found({IN_CONTAINER: True}) == []


def test_an_lxc_container_fails() -> None:
    log, parameters = found(LXC)
    assert "cannot open /dev/kmsg" in log.message
    assert parameters.hint.endswith("sysctl -w kernel.panic=10")
    assert (log.fatal, parameters.fatal) == (True, True)
    assert [finding.fatal for finding in found({**LXC, IS_MANAGED: True})] == [False, False]


def test_the_feature_gate_helps_only_in_a_user_namespace() -> None:
    assert len(found(UNPRIVILEGED)) == len(found(LXC, 37)) == len(found(LXC, 36, **GATE)) == 2
    assert found(UNPRIVILEGED, 37) == found(UNPRIVILEGED, 36, **GATE) == []
    assert found(UNPRIVILEGED, kubelet={"extra_args": {"feature-gates": "KubeletInUserNamespace=true"}}) == []


def test_forwarding_is_needed_also_in_a_user_namespace() -> None:
    [finding] = found({**UNPRIVILEGED, kernel.can_have(kernel.FORWARDING, "1"): False}, 37)
    assert "make /proc/sys writable" in finding.hint


def test_a_read_only_conntrack_limit() -> None:
    [finding] = found({kernel.SETS_CONNTRACK_MAX: False})
    assert "kube_proxy: {config: {conntrack: {maxPerCore: 0}}}" in finding.hint
    assert found({kernel.SETS_CONNTRACK_MAX: False}, kube_proxy={"config": {"conntrack": {"maxPerCore": 0}}}) == []


@pytest.mark.parametrize(
    ("containerd", "sysctls", "warns"),
    [("2.3.7", {}, True), ("2.3.8", {}, False), ("2.3.7", {kernel.STACKING: "0"}, False)],
)
def test_stacked_apparmor_labels(containerd: str, sysctls: dict[str, str], warns: bool) -> None:
    settings: dict[str, Any] = {"artifacts": {"versions": {"containerd": containerd}}, "host": {"sysctls": sysctls}}
    assert [finding.fatal for finding in found({kernel.HAS_PLAIN_LABELS: False}, **settings)] == [False] * warns


@pytest.mark.parametrize(("value", "plain"), [(None, True), ("0\n", True), ("1\n", False)])
def test_reading_whether_labels_are_stacked(tmp_path: Path, value: str | None, plain: bool) -> None:
    if value is not None:
        (tmp_path / "apparmor_restrict_unprivileged_unconfined").write_text(value)
    command = kernel.HAS_PLAIN_LABELS.command.replace("/proc/sys/kernel", str(tmp_path))
    fact = Succeeds(Script(command.replace("/sys/kernel/security", str(tmp_path))))
    assert read_here(fact)[fact], "a container that cannot load profiles"
    (tmp_path / "apparmor").mkdir()
    assert read_here(fact)[fact] is plain
