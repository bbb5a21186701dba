"""Data loss needs confirmation; drift in the cluster is repaired; add-ons survive the loss of a host with volumes."""

import base64
import json
from ipaddress import IPv4Network

import pytest

from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.topology import LOCAL, Topology
from tests.support.e2e.waiting import wait_until

SHOP = """\
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: web, namespace: shop}, data: {colour: blue}}
"""
LOSS = "delete Namespace shop with everything in it, its volumes too"

OPERATOR = "{apiVersion: v1, kind: ConfigMap, metadata: {name: operator}}\n"
# No class provides its claim, so its pod stays Pending and needs no image.
DATABASE = """\
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
  ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: operator, uid: "OWNER"}]
spec:
  podManagementPolicy: Parallel  # otherwise only the claims of ready pods are sure to get their owner
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""
PLACEHOLDER = "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: CHANGEME}}\n"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(
        Topology(1, 2, members=1).lab(f"{PREFIX}objects", IPv4Network("198.18.101.0/24")), {**LOCAL.settings}
    )
    (made.directory / "shop.yaml").write_text(SHOP)
    made.write({"manifests": {"shop": "shop.yaml"}})
    made.run("up").expect()
    return made


def test_drift_in_the_cluster_is_repaired(testbed: Testbed) -> None:
    testbed.kubectl("""-n shop patch configmap web --patch='{"data": {"colour": "red"}}'""")
    testbed.kubectl("-n kube-system scale deployment coredns --replicas=1")
    testbed.kubectl("-n kube-system delete service kube-dns")
    testbed.run("plan").expect(CHANGES, "+  colour: blue", "+  replicas: 2", "create Service kube-system/kube-dns")
    testbed.run("up").expect()
    testbed.require_converged()
    testbed.kubectl("-n kube-system delete deployment coredns")
    testbed.run("up").expect()
    assert testbed.kubectl("-n kube-system get deployment coredns --output=jsonpath={.status.readyReplicas}") == "2"


def test_a_namespace_is_deleted_only_when_confirmed(testbed: Testbed) -> None:
    testbed.kubectl("-n shop create configmap by-hand")
    (testbed.directory / "shop.yaml").write_text("")
    testbed.run("up").expect(3, "no Kubernetes objects")
    testbed.write({})
    assert json.loads(testbed.run("plan", "--json").expect(CHANGES).out)["losses"] == [LOSS]
    testbed.run("up", "--yes").expect(CHANGES, "Skipped to avoid data loss", LOSS)
    assert testbed.kubectl("-n shop get configmap web by-hand --ignore-not-found --output=name") == "configmap/by-hand"
    testbed.run("plan", "--output", "plan.json").expect(CHANGES, LOSS)
    testbed.run("up", "--plan", "plan.json", "--allow-data-loss").expect(0, "Applied, as confirmed", LOSS)
    assert not testbed.kubectl("get namespace shop --ignore-not-found")
    testbed.require_converged()


def test_the_owner_of_a_stateful_set_with_claims_is_deleted_only_when_confirmed(testbed: Testbed) -> None:
    loss = "delete ConfigMap operator with what it owns: PersistentVolumeClaim data-db-0"
    (testbed.directory / "operator.yaml").write_text(OPERATOR)
    testbed.write({"manifests": {"operator": "operator.yaml"}})
    testbed.run("up", "--allow-data-loss").expect()  # the namespace `shop` goes, if this test runs alone
    uid = testbed.kubectl("get configmap operator --output=jsonpath={.metadata.uid}")
    testbed.ssh(testbed.control_planes[0], "kubectl create --filename=-", stdin=DATABASE.replace("OWNER", uid))
    owner = "get pvc data-db-0 --ignore-not-found --output=jsonpath='{.metadata.ownerReferences[*].name}'"
    wait_until(lambda: bool(testbed.kubectl("get pvc data-db-0 --ignore-not-found")), seconds=60, what="its claim")
    testbed.kubectl("annotate statefulset db sync=again")  # the controller's cache may have lacked the new claim
    wait_until(lambda: testbed.kubectl(owner) == "db", seconds=60, what="the StatefulSet owns its claim")

    testbed.write({})
    assert json.loads(testbed.run("plan", "--json").expect(CHANGES).out)["losses"] == [loss]
    testbed.run("up", "--yes").expect(CHANGES, "Skipped to avoid data loss", loss)
    assert not testbed.kubectl("get configmap/operator statefulset/db pvc/data-db-0 -o jsonpath={..deletionTimestamp}")
    testbed.run("up", "--allow-data-loss").expect(0, "Applied, as confirmed", loss)
    wait_until(lambda: not testbed.kubectl("get pvc data-db-0 --ignore-not-found"), seconds=60, what="the claim goes")
    testbed.require_converged()


def test_a_placeholder_replaces_a_live_password_only_when_confirmed(testbed: Testbed) -> None:
    def password() -> str:
        return base64.b64decode(testbed.kubectl("get secret login --output=jsonpath={.data.password}")).decode()

    loss = "overwrite the changed values of Secret login: password"
    testbed.kubectl("create secret generic login --from-literal=password=live-password")
    (testbed.directory / "login.yaml").write_text(PLACEHOLDER)
    testbed.write({"manifests": {"login": "login.yaml"}})
    for _ in range(2):  # the second run finds the manifest on record
        plan = testbed.run("plan", "--json").expect(CHANGES)
        assert loss in json.loads(plan.out)["losses"]
        skipped = testbed.run("up", "--yes").expect(CHANGES, "Skipped to avoid data loss", loss)
        assert password() == "live-password"
        for value in ("live-password", base64.b64encode(b"live-password").decode()):
            assert value not in plan.text + skipped.text
    testbed.run("up", "--allow-data-loss").expect(0, "Applied, as confirmed", loss)
    assert password() == "CHANGEME"
    testbed.require_converged()
    testbed.write({})
    testbed.run("up", "--yes").expect()
    assert not testbed.kubectl("get secret login --ignore-not-found")


def test_an_add_on_gets_new_volumes_for_those_of_a_lost_host(testbed: Testbed) -> None:
    def worker_with_volume() -> str:
        nodes = testbed.kubectl("-n logs get pods logs-0 logs-1 --output=jsonpath={..nodeName}").split()
        return next(name for name in nodes if name not in testbed.control_planes)

    testbed.write({"addons": {"local-path": {}, "logs": {}}})
    testbed.run("up").expect()
    lost = worker_with_volume()
    testbed.lab.reinstall(lost)
    testbed.lab.wait_ssh([lost])
    testbed.run("node", "replace", lost, "--yes", "--no-verify").expect(0, "its add-on gets a new, empty volume")
    lost = worker_with_volume()
    testbed.lab.power_off(lost)
    testbed.run("node", "remove", lost, "--gone", "--yes", "--no-verify").expect(0, f"was on {lost}")
    assert testbed.kubectl("-n logs get statefulset logs --output=jsonpath={.status.readyReplicas}") == "2"
    assert not testbed.plan()
