"""Clusters from published files and images: with internet on the hosts, through a proxy, and through mirrors alone."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.artifacts.bundles import provide_python
from kbootstrap.lab.spec import Options, standard
from kbootstrap.operations.bundles.create import PYTHON_PACKAGES
from tests.support.e2e.labs import PREFIX, Shared, TestbedFactory
from tests.support.e2e.observe import pods, running_units
from tests.support.e2e.places.allowlist import not_allowed
from tests.support.e2e.places.images import layer
from tests.support.e2e.places.internet import Internet, stand_in
from tests.support.e2e.places.sites import PASSWORD, USER
from tests.support.e2e.testbed import PROGRAM, Testbed
from tests.support.e2e.versions import lab_release

SUBNET = IPv4Network("198.18.40.0/24")
COREDNS = lab_release().image_reference("coredns")
PAUSE = lab_release().image_reference("pause")
IDENTITY = "--identity=age.txt"
SLOW_SECONDS = 2.5
CONFIG_MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: NAME\n"
_COLLECT_WHEELS = """\
import pathlib
from kbootstrap.artifacts.bundles.wheels import collect_wheels
collect_wheels(["amd64"], pathlib.Path.cwd())
"""


@pytest.fixture
def bare(shared_cluster: Shared) -> Iterator[Testbed]:
    """Five different hosts."""
    yield shared_cluster.bare()
    shared_cluster.remove()


@pytest.fixture
def single(testbeds: TestbedFactory) -> Iterator[Testbed]:
    """One host, with the packages of an ordinary server."""
    options = Options(packages=("ca-certificates", "curl", "dbus"))
    testbed = testbeds(standard(name=f"{PREFIX}net", subnet=SUBNET, options=options, control_planes=1, workers=0))
    yield testbed
    testbed.lab.down()


@pytest.fixture(scope="module")
def wheels(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Python packages for a bundle, downloaded in advance: the stand-in has no package index."""
    work = tmp_path_factory.mktemp("pip")
    subprocess.run([PROGRAM.with_name("python"), "-c", _COLLECT_WHEELS], cwd=work, check=True, timeout=900)
    backend = ["download", "--quiet", "--dest=wheels", "hatchling"]  # packs an editable installation
    subprocess.run([sys.executable, "-m", "pip", *backend], cwd=work, check=True, timeout=300)
    python = [sys.executable, "-I", provide_python.__file__, "download", PYTHON_PACKAGES, "x86_64"]
    subprocess.run(python, cwd=work, check=True, timeout=300)
    return work / "wheels"


def create_bundle(testbed: Testbed, wheels: Path) -> None:
    cache = Path(testbed.environment["XDG_CACHE_HOME"], "kbootstrap/artifacts")
    shutil.copytree(wheels.with_name(PYTHON_PACKAGES), cache / PYTHON_PACKAGES)
    offline = replace(testbed, environment={**testbed.environment, "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(wheels)})
    offline.run("bundle", "create", "--output", "all.bundle").expect()


def configured(testbed: Testbed, internet: Internet, **settings: Any) -> Testbed:
    """Return the testbed with more settings, on a new control machine that has only the stand-in."""
    (testbed.directory / "password").touch(0o600)
    (testbed.directory / "password").write_text(PASSWORD)
    testbed = replace(
        testbed,
        settings={**testbed.settings, **settings},
        environment={**testbed.environment, **internet.environment()},
    )
    testbed.write({})
    return testbed


def backups(testbed: Testbed) -> dict[str, Any]:
    """Create a key, and return the settings for backups that IDENTITY decrypts."""
    key = pyrage.x25519.Identity.generate()
    (testbed.directory / "age.txt").touch(0o600)
    (testbed.directory / "age.txt").write_text(f"{key}\n")
    return {"recipients": [str(key.to_public())]}


def mirror_login(internet: Internet) -> dict[str, Any]:
    """The mirror's entry in `containerd.registries`."""
    return {internet.endpoint: {"ca_file": str(internet.ca), "username": USER, "password_file": "password"}}


def workloads(internet: Internet) -> dict[str, Any]:
    """The settings for an add-on, two charts and a manifest by URL."""
    digest = internet.publish_file("charts.example/notes.yaml", CONFIG_MAP.replace("NAME", "notes").encode())
    return {
        "addons": {"local-path": {}},
        "charts": internet.publish_chart("shop", CONFIG_MAP.replace("NAME", "{{ .Release.Name }}")),
        "manifests": {"notes": {"url": "https://charts.example/notes.yaml", "sha256": digest}},
    }


def require_workloads(testbed: Testbed) -> None:
    testbed.kubectl("get configmaps shop-http shop-oci notes")
    testbed.kubectl("--namespace=local-path-storage rollout status deployment/local-path-provisioner --timeout=50s")


def up_without_leaks(testbed: Testbed) -> None:
    outcome = testbed.run("up").expect(0, "is ready")
    logs = "".join(path.read_text(errors="replace") for path in testbed.directory.glob("state/**/*") if path.is_file())
    assert PASSWORD not in outcome.text + logs


def test_a_cluster_behind_a_proxy(bare: Testbed) -> None:
    with stand_in(bare.spec.control_machine) as internet:
        registries = {
            "registry.k8s.io": {"mirrors": [f"https://{internet.endpoint}"]},
            "ghcr.io": {"ca_file": str(internet.ca)},
            **mirror_login(internet),
        }
        login = {"username": USER, "password": {"file": "password"}}
        testbed = configured(
            bare,
            internet,
            proxy={"http": f"http://{internet.endpoint}", "no_proxy": [internet.address], **login},
            artifacts={"source": "release", "images": "registry"},
            containerd={"registries": registries},
        )
        # Without a login, the environment's proxy refuses whatever ignores that of the inventory.
        refusing = dict.fromkeys(("HTTPS_PROXY", "https_proxy"), f"http://{internet.endpoint}")
        testbed = replace(testbed, environment={**testbed.environment, **refusing})
        up_without_leaks(testbed)
        assert "cdn.dl.k8s.io" in internet.hosts_asked(internet.address)
        assert testbed.ready_nodes() == testbed.nodes

        units, containers = running_units(testbed), pods(testbed)
        testbed.run("up").expect(0, "Nothing to change")
        assert (running_units(testbed), pods(testbed)) == (units, containers)
        testbed.run("verify").expect()

        shell = layer({"bin/busybox": Path("/bin/busybox").read_bytes()})
        internet.server.sites.images.add_image("ghcr.io/example/shell:1", [shell], {"User": "nonroot"})
        testbed.kubectl("run shell --image=ghcr.io/example/shell:1 --restart=Never -- /bin/busybox id -un")
        testbed.kubectl("wait pod/shell --for=jsonpath='{.status.phase}'=Succeeded --timeout=60s")
        assert testbed.kubectl("logs shell") == "nonroot"
        assert "pkg-containers.githubusercontent.com" in internet.hosts_asked()


def test_hosts_pull_over_a_slow_link_and_later_need_neither_it_nor_the_cache(single: Testbed) -> None:
    with stand_in(single.spec.control_machine, 443) as internet:
        internet.connect_hosts(single)
        testbed = configured(single, internet, backup=backups(single), addons={"local-path": {}})
        internet.server.delay = SLOW_SECONDS
        assert any(title.startswith(f"pull image {COREDNS}") for title in testbed.plan()["cp1"])
        internet.server.delay = 0  # the plan has downloaded the files, and probed the registries from the host
        testbed.run("up").expect(0, "is ready")
        testbed.note(internet.summary())
        assert {"cdn.registry.k8s.io", "auth.docker.io"} <= internet.hosts_asked(testbed.spec.hosts["cp1"].address)
        assert "auth.docker.io" not in internet.hosts_asked(internet.address)
        assert not not_allowed(internet.hosts_asked())

        internet.stop()
        configured(testbed, internet).require_converged()
        assert not internet.server.requests

        testbed = configured(testbed.with_workers(1), internet)
        testbed.run("up").expect(0, "is ready")
        testbed.require_converged()
        assert len(set(testbed.on_all(f"crictl images --quiet {COREDNS}").values())) == 1

        testbed.ssh("w1", f"ctr --namespace=k8s.io images remove {PAUSE}")
        configured(testbed, internet).run("up").expect(0, "is ready")
        assert PAUSE in testbed.ssh("w1", "ctr --namespace=k8s.io images list --quiet").split()

        testbed.kubectl("create configmap kept")
        testbed.run("backup", "run").expect()
        testbed.kubectl("delete configmap kept")
        configured(testbed, internet).run("backup", "rehearse", "latest", IDENTITY).expect(0, "proven")
        configured(testbed, internet).run("restore", IDENTITY, "--yes").expect(0, "restored in")
        testbed.kubectl("get configmap kept")


def test_the_allowlist_covers_a_bundle_with_an_addon_and_charts(single: Testbed, wheels: Path) -> None:
    with stand_in() as internet:
        create_bundle(configured(single, internet, **workloads(internet)), wheels)
        single.note(internet.summary())
        assert {"get.helm.sh", "cdn01.quay.io", "auth.docker.io"} <= internet.hosts_asked()
        assert not_allowed(internet.hosts_asked()) == {"charts.example"}


def test_an_addon_and_charts_through_mirrors_alone(single: Testbed, wheels: Path) -> None:
    with stand_in(single.spec.control_machine) as internet:
        registries = {"_default": {"mirrors": [f"https://{internet.endpoint}"]}, **mirror_login(internet)}
        mirrors = {"artifacts": {"mirror": internet.mirror}, "containerd": {"registries": registries}}
        testbed = configured(single, internet, backup=backups(single), **mirrors, **workloads(internet))
        up_without_leaks(testbed)
        require_workloads(testbed)
        create_bundle(configured(testbed, internet), wheels)
        testbed.note(internet.summary())
        assert internet.hosts_asked() == internet.hosts_asked(testbed.spec.hosts["cp1"].address) == {internet.address}

        internet.stop()
        testbed.require_converged()
        assert not internet.server.requests
        testbed.run("backup", "run").expect()
        configured(testbed, internet).run("restore", IDENTITY, "--yes").expect(
            0, "restored in", "manifests stay as they are"
        )
        require_workloads(testbed)
