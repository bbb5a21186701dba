"""The backups of a lab cluster, and the data that shows whether one was restored."""

import base64
import json
import time

from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import lab_release

DIRECTORY = "/var/lib/kbootstrap/backups"
PROGRAM = "/opt/kbootstrap/libexec/etcd-backup"
ETCDCTL = "/usr/local/bin/etcdctl"
CHECK_FAILED = 7
KEEP = {"last": 2, "hourly": 0, "daily": 0, "weekly": 0, "monthly": 0}
STAMP = "%Y%m%dT%H%M%SZ"


KEYS = 300
"""Number of objects written before the backup."""
PASSWORD = "correct horse"
IMAGE = lab_release().image_reference("pause")


def write_before(testbed: Testbed) -> None:
    """Create the objects that the backup must contain, including a Secret and an application."""
    items = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"key-{number}"}, "data": {"n": str(number)}}
        for number in range(KEYS)
    ]
    testbed.kubectl("create namespace shop")
    first = testbed.control_planes[0]
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    testbed.ssh(first, "kubectl --namespace=shop create --filename=- >/dev/null", stdin=text, timeout=300)
    testbed.kubectl(f"--namespace=shop create secret generic db --from-literal=password='{PASSWORD}'")
    testbed.kubectl(f"--namespace=shop create deployment web --image={IMAGE} --replicas=2")
    testbed.kubectl("--namespace=shop wait --for=condition=Available deployment/web --timeout=120s --request-timeout=0")


def write_after(testbed: Testbed) -> None:
    """Make changes that a restore must revert."""
    testbed.kubectl("--namespace=shop create configmap after --from-literal=a=b")
    testbed.kubectl("--namespace=shop delete secret/db configmap/key-0 --ignore-not-found")


def require_as_before(testbed: Testbed, without: str = "") -> None:
    """Assert that the data is as it was at the backup, the application runs, and the etcd members agree."""
    names = set(testbed.kubectl("--namespace=shop get configmaps --output=name").split())
    assert {f"configmap/key-{number}" for number in range(KEYS)} <= names
    assert "configmap/after" not in names
    require_secret(testbed)
    testbed.kubectl("--namespace=shop wait --for=condition=Available deployment/web --timeout=120s --request-timeout=0")
    testbed.kubectl(f"--namespace=shop create deployment new-{time.time_ns()} --image={IMAGE}")
    deployments = "--namespace=shop wait --for=condition=Available deployment --all --timeout=120s --request-timeout=0"
    testbed.kubectl(deployments)
    status = json.loads(testbed.ssh(testbed.control_planes[0], "etcdctl endpoint status --cluster --write-out=json"))
    assert len(status) == len([host for host in testbed.control_planes if host != without])
    assert len({member["Status"]["header"]["cluster_id"] for member in status}) == 1
    assert all(member["Status"]["header"]["revision"] > 10**9 for member in status)
    assert set(testbed.ready_nodes()) >= {node for node in testbed.nodes if node != without}
    service = "get endpointslices --selector=kubernetes.io/service-name=kubernetes"
    answering = testbed.kubectl(f"{service} --output=jsonpath='{{.items[*].endpoints[*].addresses[*]}}'").split()
    assert len(answering) == len(status), answering


def require_secret(testbed: Testbed) -> None:
    """Assert that the Secret is readable, and encrypted in etcd."""
    password = testbed.kubectl("--namespace=shop get secret db --output=jsonpath='{.data.password}'")
    assert base64.b64decode(password).decode() == PASSWORD
    stored = testbed.ssh(
        testbed.control_planes[0], "etcdctl get /registry/secrets/shop/db --print-value-only | head -c 20"
    )
    assert stored.startswith("k8s:enc:secretbox"), stored
