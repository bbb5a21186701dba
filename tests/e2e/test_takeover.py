"""This version takes over from the first release: a running cluster, its backups, saved plans and history."""

from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.components.control_plane.kube_apiserver import EXTENSION_FLAG
from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.measured import up_under_probes
from tests.support.e2e.releases import FIRST, FROM_SOURCE, RELEASE_HOSTS, RELEASES, with_release
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upstream import BUILD_SECONDS

SUBNET = IPv4Network("198.18.76.0/24")


@pytest.fixture(scope="module")
def identity(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("key") / "age.txt"
    path.touch(0o600)
    path.write_text(f"{pyrage.x25519.Identity.generate()}\n")
    return path


@pytest.fixture(scope="module")
def taken(testbeds: TestbedFactory, identity: Path) -> Testbed:
    """A cluster that the first release created and backed up, with a plan that it saved."""
    testbed = testbeds(standard(name=f"{PREFIX}old", subnet=SUBNET, options=RELEASE_HOSTS, control_planes=3, workers=1))
    key = pyrage.x25519.Identity.from_str(identity.read_text().strip())
    settings = {**FROM_SOURCE, "backup": {"recipients": [str(key.to_public())]}}
    testbed = replace(testbed, settings=settings)
    testbed.write({})
    released = with_release(testbed, FIRST)
    released.run("up", timeout=BUILD_SECONDS).expect(0, "is ready")
    released.run("backup", "run").expect()
    testbed.write({"hosts": {"w1": {"labels": {"disk": "fast"}}}})
    released.run("plan", "--out", str(testbed.directory / "old.plan")).expect(2)
    return testbed


@pytest.mark.parametrize("release", RELEASES)
def test_a_backup_of_each_release_is_restored(testbeds: TestbedFactory, identity: Path, release: str) -> None:
    key = pyrage.x25519.Identity.from_str(identity.read_text().strip())
    spec = standard(name=f"{PREFIX}rel", subnet=SUBNET, options=RELEASE_HOSTS, control_planes=1, workers=0)
    testbed = testbeds(spec, {**FROM_SOURCE, "backup": {"recipients": [str(key.to_public())]}})
    try:
        released = with_release(testbed, release)
        released.run("up", timeout=BUILD_SECONDS).expect(0, "is ready")
        testbed.kubectl("create secret generic kept --from-literal=a=b")
        released.run("backup", "run").expect()
        testbed.kubectl("delete secret kept")
        testbed.run("restore", "--identity", str(identity), "--yes", "--no-verify").expect(0, "restored in")
        assert testbed.kubectl("get secret kept --output=jsonpath='{.data.a}'") == "Yg=="
        testbed.kubectl("delete secret kept")
        testbed.run("restore", "--namespace", "default", "--identity", str(identity), "--yes").expect(0, "kept")
        assert testbed.kubectl("get secret kept --output=jsonpath='{.data.a}'") == "Yg=="
    finally:
        testbed.lab.down()


def test_a_saved_plan_is_refused_when_it_would_do_something_else(taken: Testbed) -> None:
    taken.run("up", "--plan", str(taken.directory / "old.plan")).expect(
        1, "since the plan was created", "nothing was changed"
    )


def test_up_takes_over_the_cluster_without_downtime(taken: Testbed) -> None:
    """Its DNS moves to port 53, and its tokens keep their strict lifetime."""
    up_under_probes(taken, from_pod=True)
    port = "{.spec.template.spec.containers[0].ports[0].containerPort}"
    assert taken.kubectl(f"-n kube-system get deployment coredns -o jsonpath='{port}'") == "53"
    assert f"--{EXTENSION_FLAG}=false" in taken.ssh("cp1", "systemctl cat kube-apiserver")
    taken.require_converged()
    taken.run("verify").expect()


def test_its_history_and_backups_are_there(taken: Testbed, identity: Path) -> None:
    taken.run("history").expect(0, "up")
    taken.run("backup", "rehearse", "latest", "--identity", str(identity)).expect(0, "proven")
