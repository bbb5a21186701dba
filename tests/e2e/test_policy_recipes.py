"""Widely used NetworkPolicies behave as their authors describe, with kube-router.

The recipes are those of github.com/ahmetb/kubernetes-network-policy-recipes and of the Kubernetes documentation.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import pytest
import yaml

from tests.support.e2e.policies import AGNHOST, HOLDS_SECONDS
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SHOP, PRODUCTION, STAGING = "recipes-shop", "recipes-production", "recipes-staging"
CLIENTS = {
    "frontend": (SHOP, "frontend"),
    "batch": (SHOP, "batch"),
    # They have the frontend's label, which a podSelector alone must match only in the policy's namespace.
    "production": (PRODUCTION, "frontend"),
    "staging": (STAGING, "frontend"),
}
"""The namespace and the `role` label of each client."""
OPEN, BLOCKED, UNRESOLVED = "open", "blocked", "unresolved"
RESULTS = {"": OPEN, "REFUSED": BLOCKED, "TIMEOUT": BLOCKED, "DNS": UNRESOLVED}
"""By the first word that `agnhost connect` prints. A name that is BLOCKED has been resolved."""

Connections = Mapping[tuple[str, str], str]
"""The result of each connection, by client and target."""

DNS_PORTS = "[{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]"
ONLY_DNS = {
    ("frontend", "web by name"): BLOCKED,
    ("frontend", "DNS over TCP"): OPEN,
    ("frontend", "DNS metrics"): BLOCKED,
    ("frontend", "outside"): BLOCKED,
    ("batch", "web by name"): OPEN,
}
RECIPES: Mapping[str, tuple[str, Connections]] = {
    "deny all egress": (
        """
        podSelector: {matchLabels: {role: frontend}}
        policyTypes: [Egress]
        """,
        {("frontend", "web by name"): UNRESOLVED, ("frontend", "web"): BLOCKED, ("batch", "web by name"): OPEN},
    ),
    "deny egress but to kube-dns": (
        f"""
        podSelector: {{matchLabels: {{role: frontend}}}}
        policyTypes: [Egress]
        egress:
          - to:
              - namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: kube-system}}}}
                podSelector: {{matchLabels: {{k8s-app: kube-dns}}}}
            ports: {DNS_PORTS}
        """,
        ONLY_DNS,
    ),
    "deny egress but to port 53": (
        f"""
        podSelector: {{matchLabels: {{role: frontend}}}}
        policyTypes: [Egress]
        egress:
          - ports: {DNS_PORTS}
        """,
        ONLY_DNS,
    ),
    "deny external egress": (
        """
        podSelector: {matchLabels: {role: frontend}}
        policyTypes: [Egress]
        egress:
          - to: [{namespaceSelector: {}}]
        """,
        {("frontend", "web by name"): OPEN, ("frontend", "outside"): BLOCKED, ("batch", "outside"): OPEN},
    ),
    "deny all ingress": (
        """
        podSelector: {}
        policyTypes: [Ingress]
        """,
        {("frontend", "web"): BLOCKED, ("production", "web's Service"): BLOCKED, ("frontend", "outside"): OPEN},
    ),
    "limit traffic to an application": (
        """
        podSelector: {matchLabels: {role: web}}
        ingress:
          - from: [{podSelector: {matchLabels: {role: frontend}}}]
        """,
        {("frontend", "web's Service"): OPEN, ("batch", "web's Service"): BLOCKED, ("production", "web"): BLOCKED},
    ),
    "deny traffic from other namespaces": (
        """
        podSelector: {}
        ingress:
          - from: [{podSelector: {}}]
        """,
        {("batch", "web"): OPEN, ("production", "web"): BLOCKED, ("staging", "web's Service"): BLOCKED},
    ),
    "allow traffic from one namespace": (
        f"""
        podSelector: {{matchLabels: {{role: web}}}}
        ingress:
          - from: [{{namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {PRODUCTION}}}}}}}]
        """,
        {("production", "web's Service"): OPEN, ("staging", "web's Service"): BLOCKED, ("frontend", "web"): BLOCKED},
    ),
    "allow only one port": (
        """
        podSelector: {matchLabels: {role: web}}
        ingress:
          - from: [{podSelector: {matchLabels: {role: batch}}}]
            ports: [{port: 5000}]
        """,
        {("batch", "web's port 5000"): OPEN, ("batch", "web"): BLOCKED, ("frontend", "web's port 5000"): BLOCKED},
    ),
}
"""The spec of each policy in SHOP, and what it must do."""


@dataclass(frozen=True)
class Shop:
    """The server `web`, and each client on each worker: traffic within a node and between nodes takes other paths."""

    testbed: Testbed
    workers: list[str]
    targets: Mapping[str, str]

    def connect(self, connections: Iterable[tuple[str, str]]) -> Connections:
        """Try the connections in parallel. A result lists those of the workers if they differ."""
        attempts = [(client, target, worker) for client, target in connections for worker in self.workers]
        script = [
            f'echo "{number} $(kubectl -n {CLIENTS[client][0]} exec {client}-{worker} --'
            f' /agnhost connect --timeout=2s {self.targets[target]} 2>&1 | head -n 1)" &'
            for number, (client, target, worker) in enumerate(attempts)
        ]
        results: dict[tuple[str, str], set[str]] = {}
        for line in self.testbed.ssh(self.testbed.control_planes[0], "\n".join((*script, "wait"))).splitlines():
            number, _, output = line.partition(" ")
            client, target, _ = attempts[int(number)]
            results.setdefault((client, target), set()).add(RESULTS.get(output.partition(":")[0], output))
        return {connection: " and ".join(sorted(found)) for connection, found in results.items()}

    def expect(self, wanted: Connections) -> None:
        """Wait until the connections have these results; fail with those that differ."""
        found: dict[tuple[str, str], str] = {}

        def matches() -> bool:
            found.update(self.connect(wanted))
            return found == wanted

        try:
            wait_until(matches, seconds=HOLDS_SECONDS, what="kube-router has the policies")
        finally:
            assert found == wanted


def create(testbed: Testbed, *objects: Mapping[str, Any]) -> None:
    testbed.ssh(testbed.control_planes[0], "kubectl create --filename=-", stdin="\n".join(map(json.dumps, objects)))


def pod(namespace: str, name: str, role: str, node: str, *commands: str) -> dict[str, Any]:
    containers = [
        {"name": f"agnhost-{number}", "image": AGNHOST, "imagePullPolicy": "Never", "args": command.split()}
        for number, command in enumerate(commands)
    ]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"namespace": namespace, "name": name, "labels": {"role": role}},
        "spec": {
            "nodeName": node,
            "containers": containers,
            "terminationGracePeriodSeconds": 1,
            # By default, a blocked lookup takes 10 s for each search domain.
            "dnsConfig": {"options": [{"name": "timeout", "value": "1"}, {"name": "attempts", "value": "1"}]},
        },
    }


def targets(testbed: Testbed) -> dict[str, str]:
    web = testbed.kubectl(f"-n {SHOP} get pod web -o jsonpath={{.status.podIP}}")
    dns = testbed.kubectl("-n kube-system get service kube-dns -o jsonpath={.spec.clusterIP}")
    apiserver = "'{.endpoints[0].addresses[0]}:{.ports[0].port}'"
    return {
        "web": f"{web}:8080",
        "web's port 5000": f"{web}:5000",
        "web's Service": testbed.kubectl(f"-n {SHOP} get service web -o jsonpath={{.spec.clusterIP}}:80"),
        "web by name": "web:80",
        "DNS over TCP": f"{dns}:53",
        "DNS metrics": f"{dns}:9153",
        # A control-plane host stands in for the internet: no pod has its address.
        "outside": testbed.kubectl(f"-n default get endpointslice kubernetes -o jsonpath={apiserver}"),
    }


@pytest.fixture(scope="module")
def shop(addons_journey: Testbed) -> Iterator[Shop]:
    testbed, namespaces = addons_journey, (SHOP, PRODUCTION, STAGING)
    workers = [node for node in testbed.nodes if node not in testbed.control_planes]
    testbed.write({"addons": {"network-policies": {}}})
    testbed.run("up").expect()
    if not all(testbed.on_all(f"crictl inspecti {AGNHOST} 2>/dev/null || true", workers).values()):
        testbed.run("verify", "--live-only").expect()  # it brings the image
    try:
        for namespace in namespaces:
            testbed.kubectl(f"create namespace {namespace}")
            testbed.kubectl(f"-n {namespace} wait --for=create serviceaccount/default")
        create(
            testbed,
            pod(SHOP, "web", "web", workers[0], "netexec", "netexec --http-port=5000 --udp-port=5000"),
            *(
                pod(namespace, f"{client}-{worker}", role, worker, "pause")
                for client, (namespace, role) in CLIENTS.items()
                for worker in workers
            ),
        )
        testbed.kubectl(f"-n {SHOP} expose pod web --port=80 --target-port=8080")
        for namespace in namespaces:
            testbed.ssh(
                testbed.control_planes[0], f"kubectl -n {namespace} wait --for=condition=Ready pods --all --timeout=50s"
            )
        yield Shop(testbed, workers, targets(testbed))
    finally:
        testbed.kubectl(f"delete namespace {' '.join(namespaces)} --ignore-not-found --wait=false")
        testbed.write({})
        testbed.run("up").expect()


@pytest.mark.parametrize("recipe", RECIPES)
def test_recipe(shop: Shop, recipe: str) -> None:
    spec, wanted = RECIPES[recipe]
    shop.expect({connection: OPEN for connection, result in wanted.items() if result != OPEN})  # without the policy
    kind = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
    create(shop.testbed, {**kind, "metadata": {"namespace": SHOP, "name": "recipe"}, "spec": yaml.safe_load(spec)})
    try:
        shop.expect(wanted)
    finally:
        shop.testbed.kubectl(f"-n {SHOP} delete networkpolicy recipe")
