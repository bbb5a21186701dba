"""Changing the pod CIDR of a running cluster: nodes migrate one at a time, without downtime."""

import json
import socket
import struct
import time
from ipaddress import IPv4Address, IPv4Network

from tests.support.e2e.probe import InTurn, probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

OLD, NEW = IPv4Network("10.244.0.0/16"), IPv4Network("10.200.0.0/16")
PORT = 30053
QUERY_NAME = "kubernetes.default.svc.cluster.local"

APPLICATION = """\
apiVersion: v1
kind: ConfigMap
metadata: {name: relay}
data: {Corefile: ".:1053 {\\n  health :8080\\n  forward . 10.96.0.10\\n}\\n"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: relay}
spec:
  replicas: 2
  selector: {matchLabels: {app: relay}}
  template:
    metadata: {labels: {app: relay}}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: relay}}}
      containers:
        - name: relay
          image: IMAGE
          imagePullPolicy: IfNotPresent
          args: [-conf, /etc/coredns/Corefile]
          readinessProbe: {httpGet: {path: /health, port: 8080}, periodSeconds: 1}
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          volumeMounts: [{name: corefile, mountPath: /etc/coredns}]
      volumes: [{name: corefile, configMap: {name: relay}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: everywhere}
spec:
  selector: {matchLabels: {app: everywhere}}
  template:
    metadata: {labels: {app: everywhere}}
    spec:
      tolerations: [{operator: Exists}]
      containers:
        - name: everywhere
          image: IMAGE
          imagePullPolicy: IfNotPresent
          args: [-conf, /etc/coredns/Corefile]
          volumeMounts: [{name: corefile, mountPath: /etc/coredns}]
      volumes: [{name: corefile, configMap: {name: relay}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: relay}
spec: {minAvailable: 1, selector: {matchLabels: {app: relay}}}
---
apiVersion: v1
kind: Service
metadata: {name: relay}
spec: {type: NodePort, selector: {app: relay}, ports: [{port: 53, targetPort: 1053, nodePort: PORT}]}
"""
"""Its pods forward queries to the cluster's DNS, so each response has passed through a NodePort, two Services and two
pods."""


class Names(InTurn):
    """DNS queries for the address of a Service."""

    def ask_host(self, host: str) -> str:
        labels = b"".join(bytes([len(label)]) + label.encode() for label in QUERY_NAME.split("."))
        question = struct.pack(">6H", 1, 0x0100, 1, 0, 0, 0) + labels + struct.pack(">B2H", 0, 1, 1)
        with socket.create_connection((host, self.port), timeout=self.timeout) as line:
            line.sendall(struct.pack(">H", len(question)) + question)
            answer = line.recv(512)
        return "" if socket.inet_aton("10.96.0.1") in answer else f"received {answer[:20]!r}"


def ranges(testbed: Testbed) -> dict[str, IPv4Network]:
    """Return each node's pod CIDR."""
    nodes = json.loads(testbed.kubectl("get nodes --output=json"))["items"]
    return {node["metadata"]["name"]: IPv4Network(node["spec"]["podCIDR"]) for node in nodes}


def pods_outside_cidr(testbed: Testbed) -> list[str]:
    """Return the pods whose addresses are outside their node's pod CIDR."""
    parts, pods = ranges(testbed), json.loads(testbed.kubectl("get pods --all-namespaces --output=json"))["items"]
    return [
        f"{pod['metadata']['name']} on {pod['spec'].get('nodeName')}: {pod['status'].get('podIP')}"
        for pod in pods
        if not pod["spec"].get("hostNetwork")
        and IPv4Address(pod["status"].get("podIP", "0.0.0.0")) not in parts[pod["spec"]["nodeName"]]
    ]


def test_nodes_migrate_while_applications_keep_serving(addons_journey: Testbed) -> None:
    testbed = addons_journey
    image = testbed.kubectl("-n kube-system get deployment coredns --output=jsonpath='{..image}'")
    testbed.ssh("cp1", "kubectl apply -f -", stdin=APPLICATION.replace("IMAGE", image).replace("PORT", str(PORT)))
    testbed.kubectl("label node w1 theirs=yes")
    testbed.kubectl("annotate node w1 theirs=yes")
    testbed.kubectl("taint node w1 theirs=yes:PreferNoSchedule")
    testbed.ssh("cp1", "kubectl rollout status deployment/relay --timeout=120s", timeout=130)
    assert set(ranges(testbed)) == set(testbed.nodes)
    testbed.write({"network": {"pods": str(NEW)}})
    testbed.run("up").expect(5, f"former_pods: [{OLD}]", "nothing was changed")

    testbed.write({"network": {"pods": str(NEW), "former_pods": [str(OLD)]}})
    probe = Names("", PORT, "", hosts=tuple(str(host.address) for host in testbed.spec.hosts.values()), interval=0.1)
    began = time.monotonic()
    with probing(probe):
        kill_on_the_way(testbed)
        half = {name for name, part in ranges(testbed).items() if part.subnet_of(NEW)}
        testbed.run("up").expect(0, "is ready")
        time.sleep(2)
    testbed.note(f"killed when {sorted(half)} had moved: {probe.summary(began)}")
    assert all(part.subnet_of(NEW) for part in ranges(testbed).values())
    wait_until(lambda: not pods_outside_cidr(testbed), seconds=60, what="pods have addresses of their nodes")
    node = json.loads(testbed.kubectl("get node w1 --output=json"))
    assert node["metadata"]["labels"]["theirs"] == node["metadata"]["annotations"]["theirs"] == "yes"
    assert "theirs" in {taint["key"] for taint in node["spec"]["taints"]}
    assert not probe.failures(), probe.summary(began)
    assert testbed.plan() == {}
    assert "remove `network.former_pods` from" in testbed.run("plan").expect(0).text
    testbed.run("verify").expect()

    testbed.write({"network": {"pods": str(NEW)}})
    testbed.run("up").expect(0, "is ready")
    testbed.require_converged()


def kill_on_the_way(testbed: Testbed) -> None:
    """Run `up` and kill it while the second node migrates."""
    with testbed.start("up", "--json") as process:
        assert process.stdout
        try:
            moving = 0
            for line in process.stdout:
                event = json.loads(line)
                moving += event["event"] == "PhaseStarted" and event["phase"] == "pods"
                if moving > 1 and event["event"] == "Note" and "addresses from" in event["text"]:
                    return
            raise AssertionError("ended before it could be killed")
        finally:
            process.kill()
