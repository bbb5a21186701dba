"""The environment of daemons, as the inventory says it."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.etcd import etcd
from kbootstrap.components.control_plane.kube_apiserver import kube_apiserver
from kbootstrap.components.service import unit_path
from kbootstrap.model.sections.settings import ApiServer, Etcd
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from tests.support.golden.contexts import TOPOLOGIES, ctx


@pytest.mark.parametrize(
    ("component", "unit"),
    [(etcd, "etcd.service"), (kube_apiserver, "kube-apiserver.service")],
    ids=["etcd", "kube-apiserver"],
)
def test_the_environment_is_in_the_unit(component: Callable[[HostContext], Sequence[Step]], unit: str) -> None:
    cluster = TOPOLOGIES["vip"]
    more = {"etcd": Etcd(environment={"GOGC": "200"}), "kube_apiserver": ApiServer(environment={"GOGC": "200"})}
    cluster = replace(cluster, settings=cluster.settings.model_copy(update=more))
    [file] = [
        step for step in component(ctx(cluster, "cp1")) if isinstance(step, File) and step.path == unit_path(unit)
    ]
    assert b"\nEnvironment=GOGC=200\n" in file.content


@pytest.mark.parametrize("name", ["", "A B", "1A", "A=B"])
def test_an_invalid_variable_name_is_refused(name: str) -> None:
    with pytest.raises(ValueError, match="environment"):
        Etcd.model_validate({"environment": {name: "1"}})
