"""The cluster's own image registry: pushed images survive the loss of any host, and nodes find them by any name."""

import base64
import json
import os
import subprocess
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from kbootstrap.lab.spec import standard
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory, wait_until
from tests.unit.contracts.cached import program

PASSWORD = "s3cret word"
COPIED_SECONDS = 30
BACK_SECONDS = 120


@pytest.fixture(scope="module")
def bed(beds: BedFactory) -> Bed:
    bed = beds(standard(name=f"{PREFIX}images", subnet=IPv4Network("198.18.58.0/24"), workers=1))
    (bed.directory / "ci").write_text(f"{PASSWORD}\n")
    (bed.directory / "ci").chmod(0o600)
    bed.change({"registry": {"users": {"ci": {"file": "./ci"}}}})
    bed.run("up").expect(0, "is ready")
    return bed


def registry(bed: Bed) -> str:
    return f"{bed.spec.vip}:5000"


def crane(bed: Bed, *arguments: str | Path, password: str = PASSWORD) -> str:
    """Run crane as an external client that trusts the cluster's CA."""
    ca, home = bed.directory / "ca.crt", bed.directory / "docker"
    if not ca.exists():
        ca.write_text(bed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"))
    home.mkdir(exist_ok=True)
    login = base64.b64encode(f"ci:{password}".encode()).decode()
    (home / "config.json").write_text(json.dumps({"auths": {registry(bed): {"auth": login}}}))
    environment = {**os.environ, "DOCKER_CONFIG": str(home), "SSL_CERT_FILE": str(ca)}
    done = subprocess.run(
        [program("crane"), *arguments], env=environment, capture_output=True, text=True, check=False, timeout=120
    )
    return done.stdout if done.returncode == 0 else f"refused: {done.stderr}"


def push(bed: Bed, name: str) -> None:
    assert "refused" not in crane(bed, "push", program("pause"), f"{registry(bed)}/{name}")


def pull(bed: Bed, image: str) -> None:
    """Pull an image on a worker that does not have it."""
    output = bed.ssh("w1", f"crictl rmi {image} >&2; crictl pull {image} 2>&1 || true", timeout=120)
    assert "up to date" in output, output


def test_a_pushed_image_runs_by_its_own_name_and_by_that_of_another_registry(bed: Bed) -> None:
    assert "UNAUTHORIZED" in crane(bed, "ls", f"{registry(bed)}/shop/web", password="guess")
    push(bed, "shop/web:1")
    push(bed, "registry.example.com_5000/tool:1")
    for name, image in {"own": f"{registry(bed)}/shop/web:1", "other": "registry.example.com:5000/tool:1"}.items():
        bed.kubectl(f"run {name} --image={image} --image-pull-policy=Always")
        bed.kubectl(f"wait --for=condition=Ready pod/{name} --timeout=60s")
    bed.kubectl("delete pod own other --wait=false")
    bed.run("verify").expect()
    assert bed.plan() == {}


def test_images_survive_the_loss_of_any_host(bed: Bed) -> None:
    push(bed, "shop/kept:1")
    stored = "ls -d /var/lib/kube-registry/images/docker/registry/v2/repositories/shop/kept/_manifests/tags/1"
    for name in bed.control_planes:
        wait_until(lambda name=name: bed.ssh(name, stored, check=False), seconds=COPIED_SECONDS, what="it is copied")
    for name in bed.control_planes:
        bed.lab.power_off(name)
        try:
            pull(bed, f"{registry(bed)}/shop/kept:1")
            push(bed, f"shop/without-{name}:1")
        finally:
            bed.lab.power_on(name)
        wait_until(lambda: bed.run("status").code == 0, seconds=BACK_SECONDS, what=f"{name} is back")
        pull(bed, f"{registry(bed)}/shop/without-{name}:1")


def test_disk_space_is_reclaimed(bed: Bed) -> None:
    layers = bed.directory / "layer"
    layers.write_bytes(os.urandom(5_000_000))
    subprocess.run(["tar", "-cf", f"{layers}.tar", "-C", bed.directory, "layer"], check=True)
    name = f"{registry(bed)}/shop/large"
    assert "refused" not in crane(bed, "append", "-f", f"{layers}.tar", "-t", f"{name}:1")
    digest = crane(bed, "digest", f"{name}:1").strip()
    assert "refused" not in crane(bed, "delete", f"{name}@{digest}")
    freed = json.loads(bed.run("registry", "clean", "--json").expect().out)["freed_bytes"]
    assert freed > 4_000_000
    push(bed, "shop/after:1")
    pull(bed, f"{registry(bed)}/shop/kept:1")


def test_the_cluster_starts_without_it(bed: Bed) -> None:
    bed.on_all("systemctl disable --now kube-registry kube-registry-nginx", bed.control_planes)
    for name in bed.nodes:
        bed.lab.power_off(name)
    for name in bed.nodes:
        bed.lab.power_on(name)
    ask = "kubectl wait node --all --for=condition=Ready --timeout=5s"
    started = lambda: bed.ssh("cp1", ask, check=False).count("condition met") == len(bed.nodes)  # noqa: E731
    wait_until(started, seconds=BACK_SECONDS, what="all nodes are ready")
    bed.kubectl("-n kube-system rollout restart deployment/coredns")
    bed.kubectl("-n kube-system rollout status deployment/coredns --timeout=50s")
    bed.run("up").expect(0, "is ready")
    pull(bed, f"{registry(bed)}/shop/kept:1")


def test_what_leaves_the_inventory_leaves_the_hosts_but_for_images(bed: Bed) -> None:
    bed.write({})
    bed.run("up").expect(0, "is ready")
    for name in bed.control_planes:
        units = bed.ssh(name, "systemctl list-units --all --plain --no-legend 'kube-registry*'")
        assert units.strip() == ""
        assert bed.ssh(name, "ls /var/lib/kube-registry/images") != ""
    assert bed.plan() == {}
