"""Add-ons and manifests are installed, work, and leave nothing behind when removed."""

import pytest

from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SHOP = """\
apiVersion: example.com/v1
kind: Widget
metadata: {name: one, namespace: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: key, namespace: shop}
stringData: {password: hunter2}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, singular: widget, kind: Widget}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
"""
OURS = "get namespaces,crd,secrets,deployments,apiservices --all-namespaces --output=name"


@pytest.fixture
def shop(addons_journey: Testbed) -> str:
    """The path of a kustomization, relative to the inventory."""
    directory = addons_journey.directory / "shop"
    directory.mkdir()
    (directory / "shop.yaml").write_text(SHOP)
    (directory / "kustomization.yaml").write_text("resources: [shop.yaml]\n")
    return "shop"


def test_addons_and_manifests_are_installed_and_removed(addons_journey: Testbed, shop: str) -> None:
    testbed = addons_journey
    before = testbed.kubectl(OURS)
    try:
        testbed.write({"addons": {"metrics-server": {}, "traefik": {}}, "manifests": {"widgets": shop}})
        assert "hunter2" not in testbed.run("plan").expect(2, "create Widget shop/one").text
        testbed.run("up").expect()
        assert testbed.kubectl("--namespace=shop get widget one --output=name") == "widget.example.com/one"
        figures = testbed.kubectl("top nodes --no-headers").splitlines()
        assert sorted(line.split()[0] for line in figures) == sorted(testbed.nodes)
        testbed.run("status").expect(
            0,
            "metrics-server: 2 of 2 pods are ready",
            "traefik: 2 of 2 pods are ready",
            "local-path: 1 of 1 pods are ready",
        )
        testbed.run("verify").expect(0, "tests passed")
        wait_until(lambda: not testbed.kubectl("get persistentvolumes"), seconds=60, what="volumes are deleted")
        assert set(testbed.on_all("ls /opt/local-path-provisioner", testbed.nodes).values()) == {""}
        testbed.require_converged()
    finally:
        testbed.write({})
        planned = testbed.plan()
        testbed.run("up", "--allow-data-loss").expect()
    assert "delete Namespace shop with everything in it" in planned["cp1"][-1]
    assert testbed.kubectl(OURS) == before
    testbed.require_converged()
