"""The cluster's own image registry: pushed images survive the loss of any host, and nodes find them by any name."""

import json
import os
import subprocess
from ipaddress import IPv4Network

import pytest

from kbootstrap.components.registry import replication
from kbootstrap.components.registry.registry import NGINX_CONFIG, NGINX_UNIT
from kbootstrap.lab.spec import standard
from tests.support.contracts.cached import program
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.registry import PASSWORD, crane, pull, push, registry, wait_until_replicated
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

BACK_SECONDS = 120


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    testbed = testbeds(standard(name=f"{PREFIX}images", subnet=IPv4Network("198.18.58.0/24"), workers=1))
    (testbed.directory / "ci").write_text(f"{PASSWORD}\n")
    (testbed.directory / "ci").chmod(0o600)
    testbed.change({"registry": {"users": {"ci": {"file": "./ci"}}}})
    testbed.run("up").expect(0, "is ready")
    return testbed


def test_a_pushed_image_runs_by_its_own_name_and_by_that_of_another_registry(testbed: Testbed) -> None:
    assert "UNAUTHORIZED" in crane(testbed, "ls", f"{registry(testbed)}/shop/web", password="guess")
    push(testbed, "shop/web:1")
    push(testbed, "registry.example.com_5000/tool:1")
    for name, image in {"own": f"{registry(testbed)}/shop/web:1", "other": "registry.example.com:5000/tool:1"}.items():
        testbed.kubectl(f"run {name} --image={image} --image-pull-policy=Always")
        testbed.kubectl(f"wait --for=condition=Ready pod/{name} --timeout=60s")
    testbed.kubectl("delete pod own other --wait=false")
    testbed.run("verify").expect()
    assert testbed.plan() == {}


def test_a_user_cannot_replace_an_image_that_kbootstrap_runs(testbed: Testbed) -> None:
    replacing = ("push", program("pause"), f"{registry(testbed)}/registry.k8s.io/coredns/coredns:v1")
    assert "kbootstrap runs the images of this repository" in crane(testbed, *replacing)
    testbed.ssh(testbed.control_planes[-1], f"sed -i 's/return 403;//' {NGINX_CONFIG}; systemctl reload {NGINX_UNIT}")
    testbed.run("verify").expect(7, "A user cannot push to the repository")
    testbed.run("up").expect()


def test_images_survive_the_loss_of_any_host(testbed: Testbed) -> None:
    push(testbed, "shop/kept:1")
    wait_until_replicated(testbed, "shop/kept")
    for name in testbed.control_planes:
        testbed.lab.power_off(name)
        try:
            pull(testbed, f"{registry(testbed)}/shop/kept:1")
            push(testbed, f"shop/without-{name}:1")
        finally:
            testbed.lab.power_on(name)
        wait_until_healthy(testbed, seconds=BACK_SECONDS)
        pull(testbed, f"{registry(testbed)}/shop/without-{name}:1")


def test_disk_space_is_reclaimed(testbed: Testbed) -> None:
    layers = testbed.directory / "layer"
    layers.write_bytes(os.urandom(5_000_000))
    subprocess.run(["tar", "-cf", f"{layers}.tar", "-C", testbed.directory, "layer"], check=True)
    name = f"{registry(testbed)}/shop/large"
    assert "refused" not in crane(testbed, "append", "-f", f"{layers}.tar", "-t", f"{name}:1")
    digest = crane(testbed, "digest", f"{name}:1").strip()
    assert "refused" not in crane(testbed, "delete", f"{name}@{digest}")
    freed = json.loads(testbed.run("registry", "clean", "--json").expect().out)["freed_bytes"]
    assert freed > 4_000_000
    push(testbed, "shop/after:1")
    pull(testbed, f"{registry(testbed)}/shop/kept:1")


def test_a_full_disk_stops_replication_and_pushes(testbed: Testbed) -> None:
    """The hosts share a disk, so their limits are raised instead."""
    config, limits = replication.DIRECTORY / "config.xml", f"{replication.PROGRAM}.env"
    restart = f"systemctl restart {replication.UNIT}"
    testbed.on_all(f"sed -i 's|</minDiskFree>|000000&|' {config}; {restart}", ("cp2", "cp3"))
    push(testbed, "shop/late:1")
    hint = testbed.run("registry", "clean", timeout=90).expect(7, "insufficient space").text
    assert restart in hint
    testbed.on_all(f"sed -i 's|000000</minDiskFree>|</minDiskFree>|' {config}; {restart}", ("cp2", "cp3"))
    testbed.run("registry", "clean", timeout=90).expect()

    crowd = f"echo reserve=1000000 >>{limits}; systemctl restart {replication.FREE_SPACE_UNIT}"
    testbed.on_all(crowd, testbed.control_planes)
    copy = ("copy", f"{registry(testbed)}/shop/late:1", f"{registry(testbed)}/shop/later:1")
    testbed.on_all(f"until [ -e {replication.DISK_FULL_MARKER} ]; do sleep 1; done", testbed.control_planes)
    assert "the disk is nearly full" in crane(testbed, *copy)
    testbed.run("up").expect()
    assert "refused" not in crane(testbed, *copy)


def test_the_cluster_starts_without_it(testbed: Testbed) -> None:
    testbed.on_all("systemctl disable --now kube-registry kube-registry-nginx", testbed.control_planes)
    for name in testbed.nodes:
        testbed.lab.power_off(name)
    for name in testbed.nodes:
        testbed.lab.power_on(name)
    ask = "kubectl wait node --all --for=condition=Ready --timeout=5s"
    started = lambda: testbed.ssh("cp1", ask, check=False).count("condition met") == len(testbed.nodes)  # noqa: E731
    wait_until(started, seconds=BACK_SECONDS, what="all nodes are ready")
    testbed.kubectl("-n kube-system rollout restart deployment/coredns")
    testbed.kubectl("-n kube-system rollout status deployment/coredns --timeout=50s")
    testbed.run("up").expect(0, "is ready")
    pull(testbed, f"{registry(testbed)}/shop/kept:1")


def test_what_leaves_the_inventory_leaves_the_hosts_but_for_images(testbed: Testbed) -> None:
    testbed.write({})
    testbed.run("up").expect(0, "is ready")
    for name in testbed.control_planes:
        units = testbed.ssh(name, "systemctl list-units --all --plain --no-legend 'kube-registry*'")
        assert units.strip() == ""
        assert testbed.ssh(name, "ls /var/lib/kube-registry/images") != ""
    assert testbed.plan() == {}
