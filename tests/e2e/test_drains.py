"""A reboot that would harm pods is refused before it touches anything, and names all of them at once."""

from collections.abc import Iterator

import pytest

from kbootstrap.facts.system.boot import REBOOT_MARKER
from tests.support.e2e.testbed import Testbed

PODS = """\
apiVersion: v1
kind: Namespace
metadata: {name: drains}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: hook, namespace: drains}
spec:
  selector: {matchLabels: {app: hook}}
  template:
    metadata: {labels: {app: hook}}
    spec:
      nodeSelector: {kubernetes.io/hostname: w1}
      containers:
        - name: hook
          image: IMAGE
          imagePullPolicy: IfNotPresent
          args: [-dns.port=1053]
          volumeMounts: [{name: cache, mountPath: /cache}]
      volumes: [{name: cache, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: hook, namespace: drains}
spec: {selector: {app: hook}, ports: [{port: 443}]}
"""
WEBHOOK = """\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: drains}
webhooks:
  - name: pods.drains.example
    clientConfig: {service: {name: hook, namespace: drains}}
    rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: drains}}
    sideEffects: None
    admissionReviewVersions: [v1]
"""
STATE = (
    "kubectl -n drains get pods --output=jsonpath='{.items[*].metadata.uid} {.items[*].metadata.deletionTimestamp}';"
    f" kubectl get node w1 --output=jsonpath='{{.spec}}'; ls {REBOOT_MARKER} 2>&1 || :"
)


@pytest.fixture
def webhook(shared: Testbed) -> Iterator[Testbed]:
    """The shared cluster with a webhook whose only pod is on w1, and keeps data there."""
    image = shared.kubectl("-n kube-system get deployment coredns --output=jsonpath='{..image}'")
    shared.ssh("cp1", "kubectl apply --filename=-", stdin=PODS.replace("IMAGE", image))
    try:
        shared.kubectl("-n drains rollout status deployment/hook --timeout=60s")
        shared.ssh("cp1", "kubectl apply --filename=-", stdin=WEBHOOK)
        yield shared
    finally:
        shared.kubectl("delete --ignore-not-found validatingwebhookconfiguration/drains")
        shared.ssh("cp1", "kubectl delete --ignore-not-found --timeout=50s namespace/drains")


def test_a_reboot_names_what_it_would_harm_and_touches_nothing(webhook: Testbed) -> None:
    before = webhook.ssh("cp1", STATE)
    refused = webhook.run("reboot", "--limit", "w1")
    refused.expect(5, "nothing was changed", "emptyDir (cache)", "--delete-emptydir-data")
    refused.expect(5, "pods.drains.example", "all its pods are on w1")
    assert webhook.ssh("cp1", STATE) == before
    assert webhook.ssh("w1", f"ls {REBOOT_MARKER} || echo none") == "none"
    webhook.run("status").expect()
