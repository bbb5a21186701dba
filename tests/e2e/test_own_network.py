"""Pod networks of the user's own: from the inventory in a new cluster, and by hand with a migration from flannel."""

import json
import time
from ipaddress import IPv4Address, IPv4Network

import yaml

from kbootstrap.lab.spec import standard
from tests.support.e2e.applications import deploy, everywhere
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import lab_release

SUBNET = IPv4Network("198.18.51.0/24")
PODS = IPv4Network("10.250.0.0/16")
OWN = "/etc/cni/net.d/20-own.conflist"
"""Sorts after flannel's configuration, so no pod uses it until `up` switches over."""


def install(testbed: Testbed) -> None:
    """Install a routed pod network, as a user's DaemonSet would."""
    parts = dict(zip(testbed.nodes, PODS.subnets(new_prefix=24), strict=False))
    for name, part in parts.items():
        plugin = {
            "type": "bridge",
            "bridge": "own0",
            "isGateway": True,
            "ipMasq": True,
            "ipam": {"type": "host-local", "ranges": [[{"subnet": str(part)}]], "routes": [{"dst": "0.0.0.0/0"}]},
        }
        config = {"cniVersion": "1.0.0", "name": "own", "plugins": [plugin]}
        routes = [
            f"ip route replace {other} via {testbed.spec.hosts[node].address}"
            for node, other in parts.items()
            if node != name
        ]
        testbed.ssh(name, f"cat >{OWN}\n" + "\n".join(routes), stdin=json.dumps(config))


def addresses(testbed: Testbed) -> list[IPv4Address]:
    """Return the addresses of all pods that do not use the host network."""
    found = json.loads(testbed.kubectl("get pods --all-namespaces --output=json"))["items"]
    return [IPv4Address(pod["status"]["podIP"]) for pod in found if not pod["spec"].get("hostNetwork")]


SETUP = """\
for node in 11 21; do
  [ $node = ${HOST##*.} ] || /usr/bin/ip route replace 10.244.$node.0/24 via ${HOST%.*}.$node
done
echo '{"cniVersion": "1.0.0", "name": "own", "plugins": [{"type": "bridge", "bridge": "own0", "isGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.'${HOST##*.}'.0/24",
  "routes": [{"dst": "0.0.0.0/0"}]}}, {"type": "portmap", "capabilities": {"portMappings": true}}]}' >/cni/own.conflist
exec /usr/bin/sleep infinity
"""
HOST_PATHS = {"/usr": "/usr", "/lib": "/usr/lib", "/lib64": "/usr/lib64", "/cni": "/etc/cni/net.d"}
"""By mount point. The only image on a new node is the pause image, so the plugin borrows the host's shell."""


def plugin_files() -> dict[str, str]:
    """A chart with the plugin's DaemonSet, and a manifest with the ConfigMap that it cannot start without."""
    container = {
        "name": "plugin",
        "image": lab_release().image_reference("pause"),
        "command": ["/usr/bin/dash", "-ec", "$(SETUP)"],
        "envFrom": [{"configMapRef": {"name": "plugin"}}],
        "env": [{"name": "HOST", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}],
        "securityContext": {"runAsUser": 0, "capabilities": {"add": ["NET_ADMIN"]}},
        "volumeMounts": [{"name": path[1:], "mountPath": path} for path in HOST_PATHS],
    }
    pod = {
        "hostNetwork": True,
        "tolerations": [{"operator": "Exists"}],
        "containers": [container],
        "volumes": [{"name": path[1:], "hostPath": {"path": source}} for path, source in HOST_PATHS.items()],
    }
    labels, metadata = {"app": "plugin"}, {"name": "plugin", "namespace": "kube-system"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    daemons = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": spec}
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"SETUP": SETUP}}
    return {
        "chart/Chart.yaml": "{apiVersion: v2, name: own, version: 1.0.0}",
        "chart/templates/daemons.yaml": yaml.safe_dump(daemons),
        "config.yaml": yaml.safe_dump(config),
    }


def test_a_new_cluster_gets_its_plugin_from_the_inventory(testbeds: TestbedFactory) -> None:
    testbed = testbeds(
        standard(name=f"{PREFIX}own-cni", subnet=IPv4Network("198.18.189.0/24"), control_planes=1, workers=1)
    )
    for name, text in plugin_files().items():
        (testbed.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (testbed.directory / name).write_text(text)
    entries = {"charts": {"own": {"chart": "chart", "namespace": "kube-system"}}, "manifests": {"own": "config.yaml"}}
    testbed.write({"network": {"cni": "onw"}, **entries})
    assert "did you mean 'own'" in testbed.run("up").text
    testbed.write({"network": {"cni": "own"}, **entries})
    testbed.run("up").expect(0, "is ready")
    assert {address.packed[2] for address in addresses(testbed)} == {11, 21}
    testbed.require_converged()
    testbed.kubectl("--namespace=kube-system delete daemonset/plugin configmap/plugin --cascade=orphan")
    testbed.run("up").expect(0, "is ready")
    testbed.kubectl("--namespace=kube-system get daemonset/plugin configmap/plugin")
    testbed.require_converged()
    testbed.run("verify").expect()


def test_pods_leave_flannel(testbeds: TestbedFactory) -> None:
    testbed = testbeds(standard(name=f"{PREFIX}own-net", subnet=SUBNET))
    testbed.run("up").expect()
    deploy(testbed)
    testbed.write({"network": {"cni": "none"}})
    testbed.run("up").expect(5, "former_cni: flannel")
    install(testbed)
    testbed.write({"network": {"cni": "none", "former_cni": "flannel"}})
    with probing(everywhere(testbed)) as probe:
        began = time.monotonic()
        testbed.run("up").expect(0, "is ready")
        testbed.run("status").expect()
    testbed.note(probe.summary(began))
    assert not probe.failures(), probe.summary(began)
    assert all(address in PODS for address in addresses(testbed))
    testbed.require_converged()
    testbed.write({"network": {"cni": "none"}})
    testbed.run("up").expect(0, "is ready")
    left = testbed.on_all("ls -d /sys/class/net/flannel.1 /sys/class/net/cni0 2>/dev/null || true", testbed.nodes)
    assert set(left.values()) == {""}
    testbed.require_converged()
    testbed.run("verify").expect()
