"""Migration to another CNI: flannel runs until the last pod has left it, and is then removed completely."""

import subprocess
from pathlib import Path

import pytest

from kbootstrap.components.footprint import cleanup
from kbootstrap.components.node import flannel
from kbootstrap.components.node.cni_migration import USES_FLANNEL, USES_OTHER_CNI, cni_migration
from kbootstrap.facts.fact import Facts
from kbootstrap.steps.file import File
from kbootstrap.steps.unit import RetiredUnit
from tests.support.golden import contexts

HOSTS = contexts.TOPOLOGIES["vip"].hosts


def place(**network: str):
    return contexts.ctx(contexts.cluster(HOSTS, {"network": network}), "w1")


def test_flannel_keeps_running_but_gets_no_new_pods() -> None:
    units = [
        next(
            step.content.decode()
            for step in flannel.flannel(ctx)
            if isinstance(step, File) and step.path.suffix == ".service"
        )
        for ctx in (place(), place(cni="none", former_cni="flannel"))
    ]
    assert [str(flannel.CNI_SCRIPT) in unit for unit in units] == [True, False]


def test_a_node_is_migrated_once_with_its_pods_stopped() -> None:
    assert cni_migration(place()) == cni_migration(place(cni="none")) == []
    [step] = cni_migration(place(cni="none", former_cni="flannel"))
    assert step.serves(Facts())  # so that its pods go first
    assert step.diff(Facts({USES_FLANNEL: True}), frozenset()).disrupts
    assert step.diff(Facts({USES_FLANNEL: False}), frozenset()) is None


@pytest.mark.parametrize(
    ("network", "gone"), [({}, False), ({"cni": "none", "former_cni": "flannel"}, False), ({"cni": "none"}, True)]
)
def test_flannel_is_removed_when_no_pod_needs_it(network: dict[str, str], gone: bool) -> None:
    units = {step.file.name for step in cleanup(place(**network)) if isinstance(step, RetiredUnit)}
    assert (flannel.UNIT in units) == gone


@pytest.mark.parametrize(
    ("files", "in_other"),
    [
        (("10-calico.conflist", "kubelet.service"), True),
        (("10-calico.conflist", "10-flannel.conflist", "kubelet.service"), False),
        (("87-podman-bridge.conflist", "kubelet.service"), False),  # flannel's file was deleted by hand
        (("10-calico.conflist",), False),  # a used machine that joins
    ],
)
def test_a_node_that_uses_the_other_cni_is_detected(tmp_path: Path, files: tuple[str, ...], in_other: bool) -> None:
    directories = {".service": tmp_path / "systemd/system", ".conflist": tmp_path / "cni/net.d"}
    for directory in directories.values():
        directory.mkdir(parents=True)
    for file in files:
        (directories[Path(file).suffix] / file).touch()
    command = USES_OTHER_CNI.command.replace("/etc", str(tmp_path))
    assert (subprocess.run(["sh", "-c", command], check=False).returncode == 0) == in_other
