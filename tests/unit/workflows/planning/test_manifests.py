"""People's own objects, when a run is planned."""

from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.workflows.planning.manifests import own_objects

ONE = "{apiVersion: v1, kind: ConfigMap, metadata: {name: one}}"


def kubectl(folder: Path, script: str) -> Path:
    """A stand-in."""
    program = folder / "kubectl"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    return program


def kustomization(folder: Path) -> Path:
    (folder / "shop").mkdir()
    (folder / "shop/kustomization.yaml").write_text("resources: [a.yaml]\n")
    return folder / "shop"


def test_a_kustomization_is_built_by_kubectl(tmp_path: Path) -> None:
    program = kubectl(tmp_path, f'[ "$1 $2" = "kustomize {tmp_path}/shop" ] && echo "{ONE}"')
    found = own_objects({"shop": kustomization(tmp_path)}, program)
    assert [item["metadata"]["name"] for item in found["shop"]] == ["one"]


def test_everything_wrong_is_told_at_once(tmp_path: Path) -> None:
    program = kubectl(tmp_path, "echo 'error: accumulating resources: no such file' >&2; exit 1")
    (tmp_path / "one.yaml").write_text("text")
    with pytest.raises(InvalidInput) as caught:
        own_objects({"shop": kustomization(tmp_path), "one": tmp_path / "one.yaml"}, program)
    assert [problem.message for problem in caught.value.problems] == [
        "`kubectl kustomize` says: accumulating resources: no such file",
        "this is not a Kubernetes object",
    ]


def test_a_kubectl_of_other_processors(tmp_path: Path) -> None:
    program = tmp_path / "kubectl"
    program.write_bytes(b"\x7fELF")
    program.chmod(0o755)
    with pytest.raises(InvalidInput) as caught:
        own_objects({"shop": kustomization(tmp_path)}, program)
    [problem] = caught.value.problems
    assert problem.message == "kubectl does not run on this machine: Exec format error"


def test_a_kustomization_that_builds_nothing_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput) as caught:
        own_objects({"shop": kustomization(tmp_path)}, kubectl(tmp_path, "true"))
    assert [problem.message for problem in caught.value.problems] == ["there are no Kubernetes objects in it"]
