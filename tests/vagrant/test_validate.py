"""Vagrant accepts the Vagrantfile, and gets the default boxes without a catalog. An empty disk stands in for Debian."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
IMAGES, IMAGE = "mirror/bookworm/latest", "debian-12-generic-amd64.qcow2"


@pytest.mark.parametrize("topology", ["single", "ha", "load-balancers"])
def test_vagrant_accepts_it(topology: str, tmp_path: Path) -> None:
    environment = {**os.environ, "KBOOTSTRAP_TOPOLOGY": topology, "VAGRANT_HOME": str(tmp_path)}
    environment |= {"VAGRANT_CWD": str(ROOT), "VAGRANT_DOTFILE_PATH": str(tmp_path / "dot")}
    done = subprocess.run(
        ["vagrant", "validate"], env=environment, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr


@pytest.fixture
def project(tmp_path: Path) -> Path:
    project = tmp_path / "my project"
    for directory in ("inventories", "scripts"):
        shutil.copytree(ROOT / directory, project / directory)
    shutil.copy(ROOT / "Vagrantfile", project)
    (project / IMAGES).mkdir(parents=True)
    script = f"qemu-img create -f qcow2 {IMAGE} 3G && sha512sum {IMAGE} >SHA512SUMS"
    subprocess.run(["sh", "-c", script], cwd=project / IMAGES, check=True)
    return project


def get_box(project: Path, provider: str = "libvirt", cpu: str = "x86_64") -> subprocess.CompletedProcess[str]:
    environment = {"PATH": os.environ["PATH"], "HOME": str(project.parent), "LIBVIRT_DEFAULT_URI": "test:///default"}
    environment |= {"KBOOTSTRAP_CLOUD_IMAGES": (project / "mirror").as_uri(), "VAGRANT_CHECKPOINT_DISABLE": "1"}
    command = ["unshare", "--net", "ruby", str(Path(__file__).with_name("default_box.rb")), provider, cpu]
    return subprocess.run(
        command, cwd=project, env=environment, capture_output=True, text=True, timeout=300, check=False
    )


def test_libvirts_box_is_made_once(project: Path) -> None:
    done = get_box(project)
    assert done.returncode == 0, done.stderr
    box = Path(done.stdout.strip())
    _, seed = (box / disk["path"] for disk in json.loads((box / "metadata.json").read_text())["disks"])
    assert b"vagrant insecure public key" in seed.read_bytes()
    shutil.rmtree(project / "mirror")
    (project / ".vagrant/debian-12.box").unlink()
    assert get_box(project).stdout == done.stdout


@pytest.mark.parametrize("file", [IMAGE, "SHA512SUMS"])
def test_a_damaged_download_leaves_no_box(project: Path, file: str) -> None:
    (project / IMAGES / file).write_text("<html>")
    assert "does not match SHA512SUMS" in get_box(project).stderr
    assert [path.name for path in (project / ".vagrant").glob("debian*")] == ["debian-12.box.lock"]


def test_virtualbox_downloads_from_ubuntu(project: Path) -> None:
    assert get_box(project, "virtualbox").stdout.startswith("https://cloud-images.ubuntu.com/")


def test_arm64_needs_its_own_box(project: Path) -> None:
    assert "on arm64: set KBOOTSTRAP_BOX" in get_box(project, cpu="arm64").stderr
