"""A deleted namespace is looked at in the backup and brought back, while another application keeps serving."""

import json
import re
import secrets
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest

from kbootstrap.kube.requests import ADMIN_CONF
from tests.support.contracts.cached import program
from tests.support.e2e import postgresql
from tests.support.e2e.applications import APPLICATION, AtNodes
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.places.images import layer
from tests.support.e2e.probe import probing
from tests.support.e2e.waiting import wait_until

SERVICE = """\
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
"""
SHOP = """\
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: first-password}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: database}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: database
      image: IMAGE
      imagePullPolicy: IfNotPresent
      args: [-conf, /etc/coredns/Corefile]
      volumeMounts: [{name: corefile, mountPath: /etc/coredns}, {name: data, mountPath: /data}]
  volumes: [{name: corefile, configMap: {name: corefile}}, {name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: GROUP/v1
kind: Catalog
metadata: {name: winter}
spec: {items: 7}
"""
CRD = """\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: catalogs.GROUP}
spec:
  group: GROUP
  scope: Namespaced
  names: {plural: catalogs, kind: Catalog}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""
RELEASE = """\
apiVersion: v1
kind: Secret
metadata: {name: postgres}
stringData: {password: unused}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: NAME}
value: 1
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: NAME}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, namespace: NAME, name: default}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cache}
spec:
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  selector: {matchLabels: {app: cache}}
  template:
    metadata: {labels: {app: cache}}
    spec:
      priorityClassName: NAME
      terminationGracePeriodSeconds: 1
      containers:
        - {name: cache, image: "IMAGE", command: [sh, -c, sleep 9999], volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 9Mi}}}
"""
HELM = f"helm --kubeconfig={ADMIN_CONF}"
TRANSFERS = "select count(*) from pgbench_history"
TOTALS = (
    "select sum(delta) from pgbench_history union select sum(abalance) from pgbench_accounts"
    " union select sum(tbalance) from pgbench_tellers union select sum(bbalance) from pgbench_branches"
)
"""Returns one row if every transaction of pgbench is there completely or not at all."""


@dataclass(frozen=True, slots=True)
class Shop:
    """The namespace `name`, which was complete at the time `intact`, and the namespace of another application."""

    cluster: Continuous
    name: str
    other: str
    intact: str

    def get(self, what: str, namespace: str = "") -> dict[str, Any]:
        return json.loads(self.cluster.testbed.kubectl(f"-n {namespace or self.name} get {what} --output=json"))

    def other_objects(self) -> list[dict[str, Any]]:
        """Without a pod's `status.resources.limits`, which the kubelet adds some time after the pod is Ready."""
        items = self.get("deployments,replicasets,pods,services,configmaps", self.other)["items"]
        for pod in (one for one in items if one["kind"] == "Pod"):
            del pod["metadata"]["resourceVersion"]
            pod["status"].setdefault("resources", {}).pop("limits", None)
        return items

    def probe(self, namespace: str) -> AtNodes:
        testbed, port = self.cluster.testbed, self.get("service/web", namespace)["spec"]["ports"][0]["nodePort"]
        return AtNodes(
            "", port, "", interval=0.1, hosts=tuple(str(testbed.spec.hosts[name].address) for name in testbed.nodes)
        )

    def backup_kubectl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        testbed = self.cluster.testbed
        own = ("-i", testbed.inventory, "-I", self.cluster.identity, "--to", self.intact)
        command = [testbed.program, "backup", "kubectl", *own, "--", *arguments]
        return subprocess.run(
            command, env=testbed._environment(), capture_output=True, text=True, timeout=300, check=False
        )


def wait_for_backup(cluster: Continuous) -> None:
    revision = cluster.revision()
    wait_until(lambda: cluster.has(revision), seconds=90, what="the changes are in the object store")


def wait_for_pods(cluster: Continuous, namespace: str) -> None:
    ready = "rollout status deployment/web --timeout=120s", "wait pods --all --for=condition=Ready --timeout=120s"
    cluster.testbed.ssh("cp1", " && ".join(f"kubectl -n {namespace} {command}" for command in ready), timeout=250)


@pytest.fixture(scope="module")
def shop(continuous: Continuous) -> Iterator[Shop]:
    testbed, suffix = continuous.testbed, secrets.token_hex(3)
    name, other = f"shop-{suffix}", f"billing-{suffix}"
    image = testbed.kubectl(
        "-n kube-system get deployment coredns -o jsonpath='{.spec.template.spec.containers[0].image}'"
    )
    testbed.ssh("cp1", "kubectl apply -f -", stdin=CRD.replace("GROUP", f"{name}.test"))
    for namespace, more in ((other, ""), (name, SHOP.replace("GROUP", f"{name}.test"))):
        manifests = (APPLICATION + SERVICE + more).replace("IMAGE", image)
        testbed.ssh(
            "cp1", f"kubectl create namespace {namespace} && kubectl -n {namespace} apply -f -", stdin=manifests
        )
    for namespace in (other, name):
        wait_for_pods(continuous, namespace)
    intact = datetime.now(UTC).isoformat()
    wait_for_backup(continuous)
    yield Shop(continuous, name, other, intact)
    testbed.kubectl(
        f"delete namespace/{name} namespace/{other} crd/catalogs.{name}.test --wait=false --ignore-not-found"
    )


def test_kubectl_reads_the_backup_and_cannot_write(shop: Shop) -> None:
    listed = shop.backup_kubectl("get", f"deploy,catalogs.{shop.name}.test", "-n", shop.name, "-o", "name")
    assert listed.stdout.split() == ["deployment.apps/web", f"catalog.{shop.name}.test/winter"], listed.stderr
    assert listed.returncode == 0
    refused = shop.backup_kubectl("delete", "deploy", "web", "-n", shop.name)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "Forbidden" in refused.stderr


def test_a_changed_secret_is_shown_masked_and_overwritten(shop: Shop) -> None:
    cluster, original = shop.cluster, shop.get("secret/login")["data"]
    cluster.testbed.kubectl(f"""-n {shop.name} patch secret/login -p '{{"stringData": {{"password": "other"}}}}'""")
    diff = cluster.run("backup", "diff", "--to", shop.intact)
    cluster.testbed.note(diff.out)
    assert diff.code == 2, diff.text
    assert [line for line in diff.out.splitlines() if not line.startswith(" ")][:-1] == [
        f"changed Secret {shop.name}/login"
    ]
    assert original["password"] not in diff.text
    scope = ("-n", shop.name, "--object", "secret/login")
    overwrite = ("restore", *scope, "--to", shop.intact, "--overwrite", "--yes")
    cluster.run(*overwrite).expect(2, "Skipped to avoid data loss", f"{shop.name}/login: password")
    assert shop.get("secret/login")["data"] != original
    restored = cluster.run(*overwrite, "--allow-data-loss", "--json").expect()
    assert [json.loads(line) for line in restored.out.splitlines()][-1]["changes"] == 1
    assert shop.get("secret/login")["data"] == original


def test_a_deleted_namespace_comes_back_and_another_application_notices_nothing(shop: Shop) -> None:
    cluster, testbed = shop.cluster, shop.cluster.testbed
    kept = ("service/web", "deployment/web", f"catalogs.{shop.name}.test/winter")
    specs, secret = [shop.get(what)["spec"] for what in kept], shop.get("secret/login")["data"]
    others = shop.other_objects()
    with probing(shop.probe(shop.other)) as probe:
        testbed.ssh("cp1", f"kubectl delete namespace/{shop.name} crd/catalogs.{shop.name}.test", timeout=180)
        wait_for_backup(cluster)
        too_late = cluster.run("restore", "--namespace", shop.name, "--namespace", shop.other, "--yes", "--json")
        assert too_late.code == 3, too_late.text
        assert f"the namespace {shop.name} was deleted at" in too_late.out
        moment = too_late.out.partition("pass --to ")[2].partition('"')[0]
        command = ("restore", "--namespace", shop.name)
        revision = f"(revision {moment.removeprefix('rev:')}"
        cluster.run(*command, "--dry-run").expect(2, revision, "the last moment before the namespace")
        testbed.kill_after((*command, "--yes", "--identity", str(cluster.identity)), "create ReplicaSet")
        restored = cluster.run(*command, "--yes").expect()
        wait_for_pods(cluster, shop.name)
    testbed.note(f"{restored.text}restore: {restored.seconds:.1f} s; the other application: {probe.summary(0)}")

    assert not probe.failures(), probe.summary(0)
    assert shop.other_objects() == others
    assert [shop.get(what)["spec"] for what in kept] == specs
    assert shop.get("secret/login")["data"] == secret
    assert shop.get("pvc/data")["status"]["phase"] == "Bound"
    [replica_set] = shop.get("replicasets")["items"]
    assert replica_set["metadata"]["ownerReferences"][0]["uid"] == shop.get("deployment/web")["metadata"]["uid"]
    served = shop.probe(shop.name)
    wait_until(lambda: not any(map(served.ask_host, served.hosts)), seconds=30, what="the shop responds")
    cluster.run("backup", "diff", "--namespace", shop.name, "--to", moment).expect()


@pytest.fixture
def bank(continuous: Continuous) -> Iterator[str]:
    """The namespace of a Helm release with PostgreSQL, a cache, and cluster-scoped objects."""
    testbed, name = continuous.testbed, f"bank-{secrets.token_hex(3)}"

    def send(host: str, command: str, content: bytes) -> None:
        subprocess.run(["ssh", "-F", testbed.lab.ssh_config, host, command], input=content, check=True, timeout=300)

    image = postgresql.image_archive()
    for node in (one for one in testbed.nodes if one not in testbed.control_planes):
        send(node, "ctr --namespace=k8s.io images import --local -", image)
    files = {
        "helm": program("helm").read_bytes(),
        "chart/Chart.yaml": b"{apiVersion: v2, name: bank, version: 1.0.0}",
        "chart/templates/postgres.yaml": postgresql.MANIFEST.encode(),
        "chart/templates/others.yaml": RELEASE.replace("NAME", name).replace("IMAGE", postgresql.IMAGE).encode(),
    }
    install = f"{name}/{HELM} install bank {name}/chart -n {name} --create-namespace --wait"
    send("cp1", f"mkdir {name} && tar -xC {name} && {install}", layer(files))
    yield name
    testbed.ssh("cp1", f"rm -r {name}; kubectl delete ns,pc,clusterrolebinding {name} --wait=false --ignore-not-found")


def test_postgresql_under_writes_comes_back_after_an_uninstall_despite_another_damaged_volume(
    continuous: Continuous, bank: str
) -> None:
    testbed = continuous.testbed

    def kubectl(arguments: str) -> str:
        return testbed.ssh("cp1", f"kubectl -n {bank} {arguments}", timeout=200)

    def sql(query: str) -> str:
        return kubectl(f"exec postgres-0 -- psql -Atc '{query}'")

    kubectl("exec cache-0 -- cp /bin/sh /data/entries")
    kubectl("exec postgres-0 -- sh -ec 'pgbench -i; pgbench -n -c 2 -R 50 -T 900 >/dev/null 2>&1 &'")
    wait_until(lambda: int(sql(TRANSFERS)) > 0, seconds=30, what="pgbench writes")
    before = int(sql(TRANSFERS))
    testbed.run("backup", "run").expect()
    after, volume = int(sql(TRANSFERS)), kubectl("get pvc/data-cache-0 -o jsonpath={.spec.volumeName}")
    testbed.ssh("cp1", f"{bank}/{HELM} uninstall bank -n {bank} --wait=legacy --cascade=foreground", timeout=120)
    testbed.run("backup", "run").expect()  # the uninstall is now in an earlier chain than the deletion
    kubectl(f"delete namespace {bank}")
    wait_for_backup(continuous)
    plan = " ".join(continuous.run("restore", "-n", bank, "--dry-run").expect(2).text.split())
    assert "before the namespace's application was removed" in plan
    command = ("restore", "-n", bank, "--to", "rev:" + re.findall(r"\(revision (\d+)", plan)[0], "--yes")

    [config] = continuous.volumes.glob(f"{volume}*/config")
    intact = config.read_bytes()
    config.write_bytes(bytes(len(intact)))
    try:
        damaged = continuous.run(*command)
    finally:
        config.write_bytes(intact)
    testbed.note(damaged.text)
    assert damaged.code != 0
    assert "stays Pending" in damaged.text
    kubectl("rollout status statefulset/postgres --timeout=180s")
    kubectl("exec postgres-0 -- pg_amcheck -U postgres --all --install-missing --heapallindexed")
    assert before < int(sql(TRANSFERS)) < after
    assert len(sql(TOTALS).split()) == 1
    binding = ("--object", f"clusterrolebindings.rbac.authorization.k8s.io/{bank}")
    testbed.note(continuous.run(*command).expect(0, "2 of 2 workloads ready", " ".join(binding)).text)
    kubectl("exec cache-0 -- cmp /bin/sh /data/entries")
    assert "STATUS: deployed" in testbed.ssh("cp1", f"{bank}/{HELM} status bank -n {bank}")

    kubectl("scale statefulset/cache --replicas=2")
    kubectl("rollout status statefulset/cache --timeout=120s")
    overwrite = (*command, *binding, "--object", "statefulset/cache", "--overwrite")
    testbed.note(continuous.run(*overwrite).expect(2, "Skipped to avoid data loss", "claims of cache-1", "2/2").text)
    kubectl(f"get clusterrolebinding/{bank} pvc/data-cache-1")
    continuous.run(*overwrite, "--allow-data-loss").expect(0, "1/1")
    kubectl("wait pvc/data-cache-1 --for=delete --timeout=60s")
