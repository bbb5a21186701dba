"""A cluster that runs the distribution's registry, Syncthing, age and rclone moves to the pinned binaries."""

import json
import subprocess
from ipaddress import IPv4Network

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.lab.spec import standard
from kbootstrap.model.validation.target_checks import BACKENDS
from tests.support.contracts.cached import program
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.registry import PASSWORD, crane, push, registry, wait_until_replicated
from tests.support.e2e.releases import RELEASE_HOSTS, with_release
from tests.support.e2e.testbed import Testbed

RUNNING = "for u in kube-registry kube-registry-copies; do readlink /proc/$(systemctl show -P MainPID $u)/exe; done"
COPIES = "kube-registry-copies.service"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    """A cluster of the last release that installed the distribution's packages, with an image and a backup."""
    spec = standard(name=f"{PREFIX}pin", subnet=IPv4Network("198.18.193.0/24"), options=RELEASE_HOSTS, workers=0)
    testbed, key = testbeds(spec), pyrage.x25519.Identity.generate()
    for name, text in {"ci": PASSWORD, "backup.key": key}.items():
        (testbed.directory / name).touch(0o600)
        (testbed.directory / name).write_text(f"{text}\n")
    backup = {"recipients": [str(key.to_public())], "targets": {"disk": {"type": "local", "path": "/srv"}}}
    testbed.change({"registry": {"users": {"ci": {"file": "./ci"}}}, "backup": backup})
    released = with_release(testbed, "eadd81e")
    released.run("up").expect(0, "is ready")
    push(testbed, "before:1")
    released.run("backup", "run").expect()
    wait_until_replicated(testbed, "before")
    assert testbed.ssh("cp1", RUNNING).split() == ["/usr/bin/docker-registry", "/usr/bin/syncthing"]
    return testbed


def test_up_moves_it_over_even_after_a_killed_run(testbed: Testbed) -> None:
    testbed.kill_after(["up"], "restart kube-registry.service")
    testbed.run("up").expect(0, "is ready")
    for output in testbed.on_all(RUNNING).values():
        assert [path.split("/")[3] for path in output.split()] == ["distribution", "syncthing"]
    testbed.run("up").expect(0, "Nothing to change")


def test_images_are_kept_and_replicated(testbed: Testbed) -> None:
    assert "UNAUTHORIZED" in crane(testbed, "ls", f"{registry(testbed)}/before", password="guess")
    assert "up to date" in testbed.ssh("cp2", f"crictl pull {registry(testbed)}/before:1")
    push(testbed, "after:1")
    wait_until_replicated(testbed, "after")
    testbed.run("registry", "clean").expect()
    assert "PASS" in crane(testbed, "validate", "--remote", f"{registry(testbed)}/before:1")


def test_backups_work_without_the_packages(testbed: Testbed) -> None:
    assert "docker-registry" in testbed.ssh("cp1", "cat /etc/systemd/system-preset/50-kbootstrap.preset")
    testbed.on_all("dpkg --purge age rclone syncthing docker-registry", timeout=120)
    testbed.run("backup", "run").expect()
    testbed.run("backup", "verify").expect()
    testbed.run("backup", "rehearse", "latest", "--identity", "backup.key").expect(0, "proven")


def test_up_names_a_host_that_gets_no_copies(testbed: Testbed) -> None:
    rules = "type filter hook input priority 0; tcp dport 22000 drop; tcp sport 22000 drop;"
    testbed.ssh("cp3", "nft -f -", stdin=f"table inet blocked {{\nchain input {{ {rules} }}\n}}\n")
    testbed.ssh("cp1", f"systemctl restart {COPIES}")
    testbed.run("up").expect(7, "images are not replicated to: cp3", "22000")


def test_the_inventory_knows_the_backends_of_the_pinned_rclone() -> None:
    listed = subprocess.run([program("rclone"), "config", "providers"], capture_output=True, check=True).stdout
    assert {one[key].replace(" ", "") for one in json.loads(listed) for key in ("Name", "Prefix")} <= BACKENDS
