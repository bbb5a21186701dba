"""A containerd that does not list its images is not taken for one without images."""

import subprocess
from pathlib import Path

import pytest

from kbootstrap.components.binaries import CONTAINERD
from kbootstrap.components.node.images import DIRECTORY, ImportedImage, ImportedImages, images
from kbootstrap.facts.fact import Facts
from tests.support.golden.contexts import TOPOLOGIES, ctx

STEPS = images(ctx(TOPOLOGIES["vip"], "w1"))
LABELS = "io.cri-containerd.pinned=pinned,kbootstrap.io/sha256="


def run(script: str, directory: Path, listing: str | None) -> subprocess.CompletedProcess[bytes]:
    """Run a script with a fake ctr, which runs `listing` for `images list` and logs other calls to stderr."""
    ctr = directory / "ctr"
    if listing is not None:
        ctr.write_text(f'#!/bin/sh\nshift 3\ncase "$*" in list) {listing} ;; list*) ;; *) echo "$*" >&2 ;; esac\n')
        ctr.chmod(0o755)
    script = script.replace(str(CONTAINERD.path("ctr")), str(ctr)).replace(DIRECTORY, str(directory))
    prelude = "KBOOTSTRAP_SCALE=10; fetch() { :; }\n"
    return subprocess.run(["sh", "-euc", prelude + script], capture_output=True, check=False, timeout=30)


def planned(index: int) -> str:
    change = STEPS[index].diff(Facts({ImportedImages(): None}), frozenset())
    assert change is not None
    assert "did not list its images" in change.title
    return change.script


@pytest.mark.parametrize(
    ("listing", "expected"), [(None, {}), ("echo REF", {}), ("printf 'REF\\nhalf'; exit 1", None), ("sleep 9", None)]
)
def test_a_failed_listing_is_unknown(tmp_path: Path, listing: str | None, expected: object) -> None:
    assert ImportedImages().value(run(ImportedImages().command, tmp_path, listing).stdout) == expected


@pytest.mark.parametrize("index", [0, -1])
def test_changes_fail_if_the_listing_fails_again(tmp_path: Path, index: int) -> None:
    result = run(planned(index), tmp_path, "exit 1")
    assert result.returncode == 1
    assert b"journalctl -u containerd" in result.stderr


@pytest.mark.parametrize("present", [True, False])
def test_only_a_missing_image_is_imported(tmp_path: Path, present: bool) -> None:
    step = STEPS[0]
    assert isinstance(step, ImportedImage)
    result = run(planned(0), tmp_path, f"echo {step.reference}{'' if present else '0'} m {LABELS}of-any-origin")
    assert result.returncode == 0
    assert (b"import --local" in result.stderr) is not present


def test_only_our_unused_images_are_unpinned(tmp_path: Path) -> None:
    ours = f"echo registry.k8s.io/pause:1 m {LABELS}a; echo gone:1 m {LABELS}b"
    result = run(planned(-1), tmp_path, f"{ours}; echo theirs:1 m io.cri-containerd.pinned=pinned")
    assert (result.returncode, result.stderr) == (0, b"label gone:1 io.cri-containerd.pinned=\n")
