"""What has stopped following the API: `status` names it, and its advice, followed literally, repairs it.

The faults of one test are independent, so they share the time for which an input must have waited.
"""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from kbootstrap.health.rules.diagnosis import NOT_OF_RUNS
from tests.support.e2e import damage, workloads
from tests.support.e2e.advice import follow, require_repaired
from tests.support.e2e.damage import UNHEALTHY
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_for_status, wait_until
from tests.support.e2e.workloads import in_namespace, item

CONTROLLERS = {
    "replicaset-controller": "changes of the ReplicaSets waiting/a-",
    "statefulset-controller": "changes of the StatefulSets waiting/b",
    "daemon-set-controller": "changes of the DaemonSets waiting/c",
    "job-controller": "the Jobs waiting/d",
    "cronjob-controller": "runs of the CronJobs waiting/e",
    "horizontal-pod-autoscaler": "the HorizontalPodAutoscalers waiting/f",
    "disruption-controller": "the PodDisruptionBudgets waiting/g",
    "endpointslice-controller": "endpoints of the Services waiting/h",
    "persistent-volume-binder": "the PersistentVolumeClaims waiting/i",
    "service-account-controller": "ServiceAccount default in the namespaces waiting",
    "root-ca-cert-publisher": "ConfigMap kube-root-ca.crt in the namespaces waiting",
}
VERSIONS = [
    {"name": name, "served": True, "storage": name == "v1", "schema": {"openAPIV3Schema": {"type": "object"}}}
    for name in ("v1", "v2")
]
THINGS = {"group": "example.com", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"}}
GONE = {"conversionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "default", "name": "gone"}}}
BRIDGE = {
    "type": "bridge",
    "bridge": "other0",
    "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.88.0.0/16"}]]},
}
NAME_SERVER = """\
import socket, sys
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[1], 53))
while True:
    query, client = server.recvfrom(512)
    server.sendto(query[:2] + bytes((0x81, 0x83)) + query[4:], client)
"""


@pytest.fixture
def testbed(repairs_journey: Testbed):
    return repairs_journey


@pytest.fixture
def image(testbed):
    return workloads.sandbox_image(testbed)


def apply(testbed, *items):
    testbed.ssh("cp1", "kubectl apply --filename=-", stdin=workloads.as_list(items))


def patch(testbed, target, body):
    testbed.kubectl(f"patch {target} --patch='{json.dumps(body)}'")


def find(testbed, *texts):
    """Wait until `status` has a problem with each text, and return those."""

    def matching(problems):
        return [next((one for one in problems if text in f"{one['where']}: {one['what']}"), None) for text in texts]

    return matching(wait_for_status(testbed, lambda found: all(matching(found)), what=str(texts), seconds=200))


def test_controllers_without_permissions(testbed, image):
    testbed.kubectl("delete clusterrolebinding " + " ".join(f"system:controller:{name}" for name in CONTROLLERS))
    apply(testbed, *in_namespace("waiting", *workloads.for_each_controller(image)))
    testbed.run("verify", "--quick").expect(UNHEALTHY, "Deployments get no pods", "replicaset-controller may not")
    problems = find(testbed, *CONTROLLERS.values())
    assert all(f"{name} may not" in problem["what"] for name, problem in zip(CONTROLLERS, problems, strict=True))
    testbed.run("up").expect(0, "has not acted on changes of the ReplicaSets")
    follow(testbed, problems[0])
    require_repaired(testbed)
    testbed.ssh("cp1", "kubectl delete namespace waiting --timeout=120s", timeout=130)  # the next test would block it


@pytest.mark.variant("hosts")
def test_verify_starts_a_pod_through_a_deployment(testbed):
    binding = testbed.kubectl("get clusterrolebinding system:controller:replicaset-controller --output=json")
    testbed.kubectl("delete clusterrolebinding system:controller:replicaset-controller")
    try:
        testbed.run("verify", "--live-only").expect(UNHEALTHY, "its ReplicaSet has no pod")
    finally:
        testbed.ssh("cp1", "kubectl create --filename=-", stdin=binding)
    testbed.run("verify", "--live-only").expect()


def test_nodes_dns_and_namespaces(testbed, image):
    server, former = testbed.spec.hosts["cp1"].address, testbed.ssh("cp1", "cat /etc/resolv.conf")
    testbed.ssh("cp1", f"cat >/run/dns.py && systemd-run --unit=dns python3 /run/dns.py {server}", stdin=NAME_SERVER)
    testbed.on_all(f"echo nameserver {server} >/etc/resolv.conf")
    testbed.ssh("w1", f"systemctl set-property --runtime kube-proxy IPAddressDeny={testbed.spec.vip}")
    network = json.dumps({"cniVersion": "1.0.0", "name": "other", "plugins": [BRIDGE]})
    testbed.ssh("w2", "cat >/etc/cni/net.d/10-containerd-net.conflist", stdin=network)
    apply(
        testbed,
        item(
            "apiextensions.k8s.io/v1",
            "CustomResourceDefinition",
            "things.example.com",
            spec=THINGS | {"versions": VERSIONS},
        ),
    )
    testbed.kubectl("wait --for=condition=Established crd/things.example.com")
    stray = item("v1", "Pod", "stray", spec=workloads.pod_spec(image, nodeName="w2"))
    apply(testbed, item("example.com/v1", "Thing", "a"), stray, workloads.service("new"), *in_namespace("ending"))
    conversion = "crd things.example.com --type=merge"
    patch(testbed, conversion, {"spec": {"conversion": {"strategy": "Webhook", "webhook": GONE}}})
    patch(testbed, "clusterrole system:coredns --type=json", [{"op": "remove", "path": "/rules/1"}])
    testbed.ssh("cp1", "sleep 3; kubectl delete namespace ending --wait=false")
    condition = {"type": "NetworkUnavailable", "status": "True", "reason": "CalicoIsDown"}
    patch(testbed, "node cp2 --subresource=status", {"status": {"conditions": [condition]}})
    problems = find(
        testbed,
        "w1: kube-proxy lacks the rules for the current state of the Services default/new",
        "w2: containerd uses /etc/cni/net.d/10-containerd-net.conflist",
        "cp2: the node reports NetworkUnavailable (CalicoIsDown",
        "cannot resolve outside names, although the hosts can: they still forward to",
        "ClusterRole system:coredns (rules)",
        "default/stray (10.88.0.",
        "namespaces ending: Failed to delete all resource types",
    )
    assert "conversion webhook of the CRD for Thing.example.com" in problems[-1]["next"]
    testbed.ssh("w1", "systemctl set-property --runtime kube-proxy IPAddressDeny=")
    patch(testbed, conversion, {"spec": {"conversion": {"strategy": "None", "webhook": None}}})
    for problem in problems[:3]:
        follow(testbed, problem)
    testbed.run("up").expect(0, "cannot resolve outside names")
    follow(testbed, problems[3])
    testbed.kubectl("delete pod/stray service/new crd/things.example.com")
    require_repaired(testbed)
    testbed.on_all(f"echo '{former}' >/etc/resolv.conf; rm -f /root/10-*.conflist; ip link delete other0 || :")
    testbed.ssh("cp1", "systemctl stop dns")


def test_the_trouble_of_applications_is_their_own(testbed, image):
    held = item("v1", "ConfigMap", "held", {"finalizers": ["example.com/held"]})
    apply(testbed, *in_namespace("denied", workloads.DENYING), *in_namespace("held", held), *in_namespace("own"))
    wait_until(lambda: "0/0" in testbed.kubectl("get quota --namespace=denied"), seconds=30, what="the quota counts")
    testbed.kubectl("wait --namespace=own --for=create serviceaccount/default")
    denied = in_namespace("denied", *workloads.for_each_controller(image))
    apply(testbed, *denied, *in_namespace("own", *workloads.own_trouble(image)))
    testbed.kubectl("delete namespace/held pod/a --namespace=own --wait=false")
    testbed.ssh("cp1", "sleep 50", timeout=70)
    testbed.run("status").expect(0, "verify --quick")
    for target in ("configmap held --namespace=held", "pod a --namespace=own"):
        patch(testbed, f"{target} --type=merge", {"metadata": {"finalizers": None}})
    testbed.kubectl("delete namespaces denied own --wait=false")


@pytest.mark.variant("hosts")
def test_changes_on_saturated_hosts_are_no_stall(testbed):
    testbed.write({"timeouts": {"scale": 1}})
    testbed.on_all("systemd-run --unit=busy sh -c 'while :; do :; done'")
    testbed.ssh(
        "cp1", "cat >/run/churn && systemd-run --unit=churn --setenv=HOME=/root sh /run/churn", stdin=workloads.CHURN
    )
    try:
        with ThreadPoolExecutor(2) as pool:
            codes = {one["code"] for found in pool.map(damage.problems, [testbed] * 6) for one in found}
        assert "churn-1" in testbed.ssh("cp1", "journalctl --unit=churn")
    finally:
        testbed.ssh("cp1", "systemctl stop churn")
        testbed.on_all("systemctl stop busy")
        testbed.write({})
    assert not codes & {*NOT_OF_RUNS, "controllers-idle", "pods-unscheduled"}
    testbed.kubectl("delete namespace churn --wait=false")
    require_repaired(testbed)
