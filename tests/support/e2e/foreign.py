"""What the owner of a kubeadm or kubespray cluster does first, on any such cluster."""

import json
from typing import Any

import pyrage  # type: ignore[import-untyped]
import yaml

from kbootstrap.lab.inventory import inventory
from tests.support.e2e import damage
from tests.support.e2e.kubeadm import Kubeadm
from tests.support.e2e.testbed import Testbed

IDENTITY = ("--identity", "backup.key")

CHECKSUM = (
    "find /etc /opt /root /home /srv /tmp /usr/local /usr/lib/systemd /var/lib /var/cache /var/tmp /var/log/kbootstrap"
    " \\( -path /var/lib/etcd -o -path /var/lib/containerd -o -path /var/lib/kubelet/pods -o -path /var/lib/systemd \\)"
    " -prune -o -type f -exec md5sum {} + -o -printf '%p %m %l\\n' 2>/dev/null | sort"
)
"""Lists a host's files with their digests, without the data that its daemons write."""


def checksums(testbed: Testbed) -> set[tuple[str, str]]:
    return {(host, line) for host, text in testbed.on_all(CHECKSUM).items() for line in text.splitlines()}


def discover(testbed: Testbed) -> dict[str, Any]:
    """Replace the testbed's inventory with the discovered one, and return that."""
    testbed.inventory.unlink(missing_ok=True)
    login = ("--ssh-key", str(testbed.lab.identity_file), "--known-hosts", str(testbed.lab.known_hosts))
    testbed.run("inventory", "discover", str(testbed.spec.hosts["cp1"].address), *login).expect(
        0, "next: kbootstrap status"
    )
    return yaml.safe_load(testbed.inventory.read_text())


def add_lab_settings(testbed: Testbed) -> None:
    """Add what only lab hosts need, and their power switches."""
    lab = yaml.safe_load(inventory(testbed.spec))
    testbed.change({key: lab[key] for key in ("artifacts", "containerd", "systemd", "power", "drills")})


def weak_points(testbed: Testbed) -> list[str]:
    found = json.loads(testbed.run("status", "--json").expect().out)
    return [f"{one['where']}: {one['what']}" for one in found["weak_points"]]


def enable_backups(testbed: Testbed) -> None:
    key = pyrage.x25519.Identity.generate()
    (testbed.directory / "backup.key").write_text(f"{key}\n")
    (testbed.directory / "backup.key").chmod(0o600)
    testbed.change({"backup": {"recipients": [str(key.to_public())], "schedule": "off"}})


def install(cluster: Kubeadm) -> Testbed:
    """Boot the hosts, create the cluster with a Secret, and write its inventory."""
    testbed = cluster.testbed
    testbed.boot()
    cluster.create()
    testbed.kubectl("create secret generic precious --from-literal=key=value")
    discover(testbed)
    add_lab_settings(testbed)
    enable_backups(testbed)
    return testbed


def require_intact(testbed: Testbed) -> None:
    """Assert that the cluster is healthy, and has the Secret of its installation."""
    assert damage.lasting_problems(testbed) == []
    assert testbed.kubectl("get secret precious -o jsonpath={.data.key}") == "dmFsdWU="


def lose_etcd(testbed: Testbed, hosts: list[str]) -> None:
    """Delete the members' data. Their supervisors start them again."""
    testbed.on_all("pkill -STOP -x etcd", hosts)
    testbed.on_all("rm -rf /var/lib/etcd*/*; pkill -KILL -x etcd", hosts)


def back_up_and_restore_a_secret(testbed: Testbed) -> None:
    """Take a backup on cp1, rehearse it, and get a deleted Secret back from it."""
    testbed.run("backup", "run", "--limit", "cp1").expect()
    testbed.run("backup", "rehearse", *IDENTITY).expect(0, "proven", "Secret")
    testbed.kubectl("delete secret precious")
    testbed.run("restore", "-n", "default", "--object", "secret/precious", *IDENTITY, "--yes").expect()
    assert testbed.kubectl("get secret precious -o jsonpath={.data.key}") == "dmFsdWU="


def status_finds_dropped_pod_traffic(testbed: Testbed) -> None:
    """Drop what the worker's VXLAN device receives, while every pod stays ready."""
    rule = "INPUT -p udp --dport 8472 -j DROP"
    testbed.ssh("w1", f"iptables -I {rule}")
    try:
        testbed.run("status").expect(7, "cannot reach the CoreDNS pods", "pod network's agents")
    finally:
        testbed.ssh("w1", f"iptables -D {rule}")
    testbed.run("status").expect()
