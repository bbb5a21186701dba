"""The first `up` with an external cloud provider, whose controller is a chart that follows another."""

from ipaddress import IPv4Network

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.facts.kubernetes.nodes import UNINITIALIZED
from kbootstrap.lab.spec import standard
from tests.support.e2e.charts import FILES, PAUSE
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed

CONTROLLER = (
    """\
apiVersion: v1
kind: ServiceAccount
metadata: {name: cloud}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: cloud}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: cloud, namespace: kube-system}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cloud}
spec:
  selector: {matchLabels: {app: cloud}}
  template:
    metadata: {labels: {app: cloud}}
    spec:
      serviceAccountName: cloud
      nodeSelector: {node-role.kubernetes.io/control-plane: ""}
      tolerations:
        - {key: TAINT, value: "true", effect: NoSchedule}
        - {key: node-role.kubernetes.io/control-plane, effect: NoSchedule}
      volumes: [{name: kubectl, hostPath: {path: KUBECTL}}]
      containers: [{name: wait, image: "PAUSE"}]
      initContainers:
        {{- range $number, $arguments := .Values.commands }}
        - name: step-{{ $number }}
          image: "PAUSE"
          command: {{ prepend $arguments "/kubectl" | toJson }}
          volumeMounts: [{name: kubectl, mountPath: /kubectl}]
        {{- end }}
""".replace("TAINT", UNINITIALIZED)
    .replace("KUBECTL", str(KUBECTL.path()))
    .replace("PAUSE", PAUSE)
)
"""A stand-in that does what Hetzner's does to servers with public addresses: it reports them only as external."""


def initialize(testbed: Testbed, node: str) -> list[list[str]]:
    addresses = f'[{{"type": "ExternalIP", "address": "{testbed.spec.hosts[node].address}"}}]'
    patch = f'{{"status": {{"addresses": {addresses}}}}}'
    return [
        ["patch", "node", node, "--subresource=status", "--type=merge", f"--patch={patch}"],
        ["patch", "node", node, "--type=merge", f'--patch={{"spec": {{"providerID": "test://{node}"}}}}'],
        ["taint", "node", node, f"{UNINITIALIZED}-"],
    ]


def test_a_new_cluster_gets_its_cloud_controller_from_the_inventory(testbeds: TestbedFactory) -> None:
    spec = standard(name=f"{PREFIX}cloud", subnet=IPv4Network("198.18.172.0/24"), control_planes=1, workers=1)
    testbed = testbeds(spec, {"kubelet": {"extra_args": {"cloud-provider": "external"}}})
    controller = {"Chart.yaml": FILES["Chart.yaml"], "templates/all.yaml": CONTROLLER}
    for chart, files in (("application", FILES), ("cloud", controller)):
        (testbed.directory / chart / "templates").mkdir(parents=True)
        for name, text in files.items():
            (testbed.directory / chart / name).write_text(text)
    values = {"commands": [command for node in testbed.nodes for command in initialize(testbed, node)]}
    cloud = {"chart": "cloud", "namespace": "kube-system", "values": values}
    testbed.write({"charts": {"application": {"chart": "application"}, "cloud": cloud}})
    testbed.run("up").expect(0, "is ready")
    assert testbed.kubectl("get nodes -o jsonpath={..providerID}") == "test://cp1 test://w1"
    testbed.run("verify").expect(0, "tests passed")
    testbed.require_converged()
    testbed.kubectl(f"taint node w1 {UNINITIALIZED}=true:NoSchedule")
    testbed.run("status").expect(7, "no cloud controller has initialized the node")
