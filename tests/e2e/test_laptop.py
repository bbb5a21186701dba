"""A user without root operates a cluster from a machine that cannot execute its binaries (see laptop.py).

Each test continues from the one before.
"""

from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.laptop import laptop
from tests.support.e2e.testbed import Outcome, Testbed
from tests.support.e2e.versions import NEWER, lab_release

KEY = pyrage.x25519.Identity.generate()
IDENTITY = ("--identity", "backup.key")
FILES = {
    "backup.key": f"{KEY}\n",
    "shop/kustomization.yaml": "namespace: default\nconfigMapGenerator:\n"
    "- {name: built, literals: [by=kustomize], options: {disableNameSuffixHash: true}}\n",
    "chart/Chart.yaml": "{apiVersion: v2, name: chart, version: 1.0.0}\n",
    "chart/templates/one.yaml": "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: rendered}\ndata: {by: helm}\n",
}
PACKAGES = "{name: packages, description: the packages alone, phases: [{phase: packages, components: [packages]}]}"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Iterator[Testbed]:
    spec = standard(name=f"{PREFIX}laptop", subnet=IPv4Network("198.18.188.0/24"), control_planes=1, workers=0)
    roots = testbeds(spec, {"backup": {"recipients": [str(KEY.to_public())]}, "timeouts": {"scale": 4}})
    # Real hosts install these themselves. A lab host has no package sources, and the stand-in no apt.
    (roots.directory / "packages.yml").write_text(PACKAGES)
    roots.run("playbook", "run", "packages.yml").expect()
    with laptop(roots, lab_release(), lab_release(NEWER)) as users:
        for name, text in FILES.items():
            (users.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (users.directory / name).write_text(text)
        users.change({"manifests": {"shop": "shop"}, "charts": {"shop": {"chart": "chart", "namespace": "default"}}})
        yield users


def words(outcome: Outcome) -> str:
    return " ".join(outcome.text.split())


def objects(testbed: Testbed) -> list[str]:
    return testbed.kubectl("get configmaps built rendered --output=jsonpath={.items[*].data.by}").split()


def test_the_hosts_binaries_cannot_be_executed(testbed: Testbed) -> None:
    refused = replace(testbed, environment={"REAL_PLATFORM": "yes"}).run("plan")
    assert "cannot be executed" in words(refused), refused.text
    assert refused.code not in (0, 2)


def test_up_runs_kustomize_and_helm(testbed: Testbed) -> None:
    testbed.run("up").expect(0, "is ready")
    assert objects(testbed) == ["kustomize", "helm"]


def test_a_backup_is_rehearsed_on_the_control_plane(testbed: Testbed) -> None:
    testbed.kubectl("create secret generic kept --from-literal=value=kept")
    testbed.run("backup", "run").expect()
    rehearsed = testbed.run("backup", "rehearse", *IDENTITY).expect(0, "proven")
    assert "is not published for darwin/arm64; rehearsing on cp1" in words(rehearsed)
    assert testbed.ssh("cp1", "ls -d /var/lib/kbootstrap/rehearsal.*", check=False) == ""


def test_restore_serves_the_backup_on_the_control_plane_first(testbed: Testbed) -> None:
    testbed.kubectl("delete secret kept")
    restored = testbed.run("restore", *IDENTITY, "--yes").expect()
    assert "rehearsing on cp1" in words(restored)
    assert testbed.kubectl("get secret kept --output=name") == "secret/kept"


def test_the_only_node_is_upgraded(testbed: Testbed) -> None:
    upgraded = testbed.run("upgrade", "--to", NEWER).expect(7, "tests passed")  # 7: clients noticed
    assert "applications will be down" in words(upgraded)
    assert f"v{NEWER}" in testbed.kubectl("get nodes")
    assert objects(testbed) == ["kustomize", "helm"]
    testbed.require_converged()
