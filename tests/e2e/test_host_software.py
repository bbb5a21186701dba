"""The user's packages, services, files and static pods on a running cluster, and a change of flannel's MTU."""

import hashlib
import json
import os
from typing import Any

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.model.load import load_inventory
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.waiting import wait_until

REFUSED = 5
PROVIDER = "/opt/credential-providers/example"
LARGE = "/opt/example/large"
STATIC_POD = "/etc/kubernetes/manifests/web.yaml"
PROVIDER_CONFIG = {
    "apiVersion": "kubelet.config.k8s.io/v1",
    "kind": "CredentialProviderConfig",
    "providers": [
        {
            "name": "example",
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            "matchImages": ["images.invalid"],
            "defaultCacheDuration": "1m",
        }
    ],
}
PROVIDER_FLAGS = {
    "image-credential-provider-bin-dir": "/opt/credential-providers",
    "image-credential-provider-config": "/etc/kubernetes/files/kubelet/providers.json",
}


def static_pod(testbed: Testbed) -> dict[str, Any]:
    image = load_catalogue().release(load_inventory(testbed.inventory, local=False).kubernetes).image_reference("pause")
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "kube-system"}}
    return {STATIC_POD: {"content": json.dumps(pod | {"spec": {"containers": [{"name": "web", "image": image}]}})}}


def wait_for_static_pod(testbed: Testbed, phase: str) -> None:
    query = "-n kube-system get pod web-w1 --ignore-not-found -o jsonpath={.status.phase}"
    wait_until(lambda: testbed.kubectl(query) == phase, seconds=90, what=f"the static pod is {phase or 'gone'}")


def test_software_is_installed_repaired_and_removed(addons_journey: Testbed) -> None:
    testbed, large = addons_journey, os.urandom(100 * 10**6)
    (testbed.directory / "large").write_bytes(large)
    (testbed.directory / "providers.json").write_text(json.dumps(PROVIDER_CONFIG))
    original = testbed.ssh("w1", "cat /etc/issue")
    files = {
        LARGE: {"source": "large", "mode": 755},
        PROVIDER: {"content": "#!/bin/sh\ncat >/run/provider-request\nexit 1\n", "mode": "0755"},
        "/etc/issue": {"content": "s3cret-marker\n", "secret": True},
        "/etc/systemd/system/example.service": {"content": "[Service]\nExecStart=sleep infinity\n"},
    }
    host = {"packages": ["tree"], "services": ["example"], "files": files | static_pod(testbed)}
    kubelet = {"files": {"providers.json": "providers.json"}, "extra_args": PROVIDER_FLAGS}
    testbed.write({"hosts": {"w1": {"host": host, "kubelet": kubelet}}})
    assert "s3cret-marker" not in testbed.run("plan").expect(CHANGES, "install tree", LARGE).text
    testbed.run("up").expect()
    assert testbed.plan() == {}
    assert testbed.ssh(
        "w1", f"sha256sum <{LARGE}; stat -c %a {LARGE} /etc/issue; systemctl is-active example"
    ).split() == [*(hashlib.sha256(large).hexdigest(), "-", "755", "600", "active")]
    assert testbed.ssh("cp1", f"ls {LARGE} /usr/bin/tree", check=False) == ""
    wait_for_static_pod(testbed, "Running")

    testbed.kubectl("""run pull --image=images.invalid/app --overrides='{"spec": {"nodeName": "w1"}}'""")
    request = "cat /run/provider-request"
    wait_until(
        lambda: "images.invalid/app" in testbed.ssh("w1", request, check=False), seconds=60, what="the provider runs"
    )
    testbed.kubectl("delete pod pull --grace-period=1")

    testbed.ssh("w1", f"echo >>{LARGE}; chmod 644 {PROVIDER}; systemctl stop example")
    assert len(testbed.plan()["w1"]) == 3
    testbed.run("up").expect()
    testbed.run(
        "reboot", "--limit", "w1", "--force", "--delete-emptydir-data"
    ).expect()  # drains a node with a mirror pod
    assert testbed.ssh("w1", "systemctl is-active example") == "active"
    testbed.run("status").expect()

    testbed.write({})
    testbed.run("up").expect()
    wait_for_static_pod(testbed, "")
    assert testbed.ssh("w1", "cat /etc/issue") == original
    assert testbed.ssh("w1", "find /opt/example /opt/credential-providers /etc/kubernetes/manifests -type f") == ""
    testbed.require_converged()


def test_new_pods_get_flannels_mtu(addons_journey: Testbed) -> None:
    testbed = addons_journey
    testbed.write({"flannel": {"mtu": 9000}})
    testbed.run("up").expect(REFUSED, "flannel.mtu is 9000")

    testbed.write({"flannel": {"mtu": 1400}})
    testbed.run("up").expect()
    assert set(testbed.on_all("cat /sys/class/net/flannel.1/mtu", testbed.nodes).values()) == {"1350"}
    testbed.write({"flannel": {"mtu": 1400}, "hosts": {"w1": {"host": {"files": static_pod(testbed)}}}})
    testbed.run("up").expect()
    wait_for_static_pod(testbed, "Running")
    assert "1350" in testbed.ssh("w1", "cat /sys/class/net/veth*/mtu").split()

    testbed.write({})
    testbed.run("up").expect()
    wait_for_static_pod(testbed, "")
    assert set(testbed.on_all("cat /sys/class/net/flannel.1/mtu", testbed.nodes).values()) == {"1450"}
