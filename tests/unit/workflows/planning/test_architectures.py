"""Which artifacts the hosts of each architecture get."""

from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.components.catalogue import COMPONENTS
from kbootstrap.errors import ArtifactError
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.workflows.planning import artifacts
from kbootstrap.workflows.planning.artifacts import fetch_cluster_artifacts, needed_by, wanted_artifacts
from tests.golden import contexts

CLUSTER = contexts.TOPOLOGIES["vip"]


@pytest.fixture(autouse=True)
def _no_downloads(monkeypatch: pytest.MonkeyPatch) -> None:
    def get(wanted: Any, settings: Any, *_: object) -> dict[Any, Artifact]:
        return {ref: Artifact(ref, f"{ref.name}-{settings.arch}", 1, Path()) for ref in wanted}

    monkeypatch.setattr(artifacts, "get_artifacts", get)
    monkeypatch.setattr(artifacts, "fetch_host_packages", lambda *_: {})
    monkeypatch.setattr(artifacts, "missing_packages", lambda *_: [])


def fetch(**machines: str) -> artifacts.ClusterArtifacts:
    facts = {
        name: Facts({Identity(): replace(contexts.identity(CLUSTER.host(name)), arch=machine)})
        for name, machine in machines.items()
    }
    return fetch_cluster_artifacts(CLUSTER, facts, cast(Any, dict.fromkeys(machines)), ignore)


def test_an_architecture_gets_only_what_its_hosts_run() -> None:
    found = fetch(cp1="x86_64", w1="aarch64")
    served = {artifact.sha256 for artifact in found.all}
    assert {"kube-apiserver-amd64", "kubelet-amd64", "kubelet-arm64", "pause-arm64"} <= served
    assert not {"kube-apiserver-arm64", "etcd-arm64", "kubectl-arm64"} & served
    assert found.artifacts["arm64"]["runc"].sha256 == "runc-arm64"
    assert list(fetch(cp1="aarch64").artifacts) == ["arm64"]


def test_an_unsupported_architecture_is_named() -> None:
    with pytest.raises(ArtifactError, match=r"w1: .* riscv64"):
        fetch(cp1="x86_64", w1="riscv64")


@pytest.mark.parametrize("topology", contexts.TOPOLOGIES)
def test_the_only_host_of_an_architecture_has_all_that_its_components_use(topology: str) -> None:
    cluster = contexts.TOPOLOGIES[topology]
    for host in {host.roles: host for host in cluster.hosts}.values():
        ctx = contexts.ctx(cluster, host.name)
        needed = {ref.name for ref in needed_by([host], wanted_artifacts(cluster))}
        own = replace(ctx, artifacts={name: one for name, one in ctx.artifacts.items() if name in needed})
        for component, steps in contexts.steps(cluster, host.name):
            assert len(COMPONENTS[component](own)) == len(steps), component
