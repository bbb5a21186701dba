"""AppArmor's parser is installed on the nodes that lack it, and containerd restarts once to find it."""

from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.components.context import HostContext
from kbootstrap.components.host.apparmor import IS_AS_FOUND, IS_COMPLETE
from kbootstrap.components.host.packages import missing_packages, packages
from kbootstrap.components.node.containerd import containerd
from kbootstrap.facts.fact import Facts
from kbootstrap.health.preflight.kernel import check_kernel
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.settings import Settings
from kbootstrap.steps.package import Packages
from tests.support.golden.contexts import ctx
from tests.support.local_host import shell
from tests.support.preflight_facts import cluster, facts

ONLINE, OFFLINE = cluster(), cluster(Settings.model_validate({"artifacts": {"source": "cache"}}))


def node(of: Cluster, *, complete: bool, as_found: bool = True) -> HostContext:
    bare = ctx(of, "w1")
    return replace(bare, facts=bare.facts.merged(Facts({IS_COMPLETE: complete, IS_AS_FOUND: as_found})))


@pytest.mark.parametrize(
    ("of", "complete", "installs", "warns"),
    [(ONLINE, True, False, False), (ONLINE, False, True, False), (OFFLINE, False, False, True)],
)
def test_a_missing_parser_is_installed_or_reported(of: Cluster, complete: bool, installs: bool, warns: bool) -> None:
    [step] = (step for step in packages(node(of, complete=complete)) if isinstance(step, Packages))
    seen = facts(of, of.host("w1"), {IS_COMPLETE: complete})
    assert ("apparmor" in step.names) is installs
    assert missing_packages(of, of.host("w1"), seen) == ["apparmor"] * installs
    assert [finding.fatal for finding in check_kernel(of, of.host("w1"), seen)] == [False] * warns


def test_containerd_changes_once_and_only_on_those_nodes() -> None:
    before, after = node(ONLINE, complete=False), node(OFFLINE, complete=True, as_found=False)
    assert containerd(before) == containerd(after) != containerd(ctx(ONLINE, "w1"))
    assert containerd(node(ONLINE, complete=True)) == containerd(ctx(ONLINE, "w1"))


@pytest.mark.parametrize(
    ("enabled", "parser", "container", "complete"),
    [("Y", False, False, False), ("Y", True, False, True), ("N", False, False, True), ("Y", False, True, True)],
)
def test_detection(tmp_path: Path, enabled: str, parser: bool, container: bool, complete: bool) -> None:
    (tmp_path / "enabled").write_text(f"{enabled}\n")
    (tmp_path / ("apparmor_parser" if parser else "other")).touch()
    command = IS_COMPLETE.command.replace("systemd-detect-virt", str(container).lower())
    for directory in ("/sbin", "/sys/module/apparmor/parameters"):
        command = command.replace(directory, str(tmp_path))
    assert shell(command).ok is complete
