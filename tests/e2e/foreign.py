"""What the owner of a kubeadm or kubespray cluster does first, on any such cluster."""

import json
from typing import Any

import pyrage  # type: ignore[import-untyped]
import yaml

from kbootstrap.lab.inventory import inventory
from tests.e2e import damage
from tests.e2e.bed import Bed
from tests.e2e.kubeadm import Kubeadm

IDENTITY = ("--identity", "backup.key")

CHECKSUM = (
    "find /etc /opt /root /home /srv /tmp /usr/local /usr/lib/systemd /var/lib /var/cache /var/tmp /var/log/kbootstrap"
    " \\( -path /var/lib/etcd -o -path /var/lib/containerd -o -path /var/lib/kubelet/pods -o -path /var/lib/systemd \\)"
    " -prune -o -type f -exec md5sum {} + -o -printf '%p %m %l\\n' 2>/dev/null | sort"
)
"""Lists a host's files with their digests, without the data that its daemons write."""


def checksums(bed: Bed) -> set[tuple[str, str]]:
    return {(host, line) for host, text in bed.on_all(CHECKSUM).items() for line in text.splitlines()}


def discover(bed: Bed) -> dict[str, Any]:
    """Replace the bed's inventory with the discovered one, and return that."""
    bed.inventory.unlink(missing_ok=True)
    login = ("--identity-file", str(bed.lab.identity_file), "--known-hosts", str(bed.lab.known_hosts))
    bed.run("inventory", "discover", str(bed.spec.hosts["cp1"].address), *login).expect(0, "next: kbootstrap status")
    return yaml.safe_load(bed.inventory.read_text())


def add_lab_settings(bed: Bed) -> None:
    """Add what only lab hosts need, and their power switches."""
    lab = yaml.safe_load(inventory(bed.spec))
    bed.change({key: lab[key] for key in ("artifacts", "containerd", "systemd", "power", "drills")})


def weak_points(bed: Bed) -> list[str]:
    found = json.loads(bed.run("status", "--json").expect().out)
    return [f"{one['where']}: {one['what']}" for one in found["weak_points"]]


def enable_backups(bed: Bed) -> None:
    key = pyrage.x25519.Identity.generate()
    (bed.directory / "backup.key").write_text(f"{key}\n")
    (bed.directory / "backup.key").chmod(0o600)
    bed.change({"backup": {"recipients": [str(key.to_public())]}})


def install(cluster: Kubeadm) -> Bed:
    """Boot the hosts, create the cluster with a Secret, and write its inventory."""
    bed = cluster.bed
    bed.boot()
    cluster.create()
    bed.kubectl("create secret generic precious --from-literal=key=value")
    discover(bed)
    add_lab_settings(bed)
    enable_backups(bed)
    return bed


def require_intact(bed: Bed) -> None:
    """Assert that the cluster is healthy, and has the Secret of its installation."""
    assert damage.lasting_problems(bed) == []
    assert bed.kubectl("get secret precious -o jsonpath={.data.key}") == "dmFsdWU="


def lose_etcd(bed: Bed, hosts: list[str]) -> None:
    """Delete the members' data. Their supervisors start them again."""
    bed.on_all("pkill -STOP -x etcd", hosts)
    bed.on_all("rm -rf /var/lib/etcd*/*; pkill -KILL -x etcd", hosts)


def back_up_and_restore_a_secret(bed: Bed) -> None:
    """Take a backup on cp1, rehearse it, and get a deleted Secret back from it."""
    bed.run("backup", "run", "--limit", "cp1").expect()
    bed.run("backup", "rehearse", *IDENTITY).expect(0, "proven", "Secret")
    bed.kubectl("delete secret precious")
    bed.run("restore", "-n", "default", "--object", "secret/precious", *IDENTITY, "--yes").expect()
    assert bed.kubectl("get secret precious -o jsonpath={.data.key}") == "dmFsdWU="


def status_finds_dropped_pod_traffic(bed: Bed) -> None:
    """Drop what the worker's VXLAN device receives, while every pod stays ready."""
    rule = "INPUT -p udp --dport 8472 -j DROP"
    bed.ssh("w1", f"iptables -I {rule}")
    try:
        bed.run("status").expect(7, "cannot reach the CoreDNS pods", "pod network's agents")
    finally:
        bed.ssh("w1", f"iptables -D {rule}")
    bed.run("status").expect()
