"""A copy and its original, which runs the latest release, share a target. Each test continues from the previous one."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import IPv4Network
from typing import Any

import pyrage
import pytest

from kbootstrap.lab.spec import HostSpec, LabSpec
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.releases import LATEST, RELEASE_HOSTS, current_artifacts, with_release
from tests.support.e2e.shop import Shop
from tests.support.e2e.testbed import PROGRAM, Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.214.0/24")
BOTH = ("control-plane", "worker")
HOSTS = {"cp1": HostSpec(address=SUBNET[11], roles=BOTH), "copy": HostSpec(address=SUBNET[12], roles=BOTH)}
RESTORE = ("restore", "--from", "offsite", "--no-verify")


class CopyTestbed(Testbed):
    """The lab's host `copy`, under the name of the original's."""

    def ssh(self, host: str, command: str, **options: Any) -> str:
        return Testbed(self.lab.spec, self.directory).ssh("copy", command, **options)


@dataclass
class World:
    """Two clusters of one host each."""

    original: Continuous
    copy: Continuous

    def snapshots(self, cluster: Continuous) -> set[str]:
        """The names of a cluster's snapshots of etcd and of volumes at the target."""
        files = (*cluster.directory.glob("*.tar.age"), *cluster.volumes.glob("pvc-*/snapshots/*"))
        return {file.name for file in files}


def mark(cluster: Continuous, text: str) -> None:
    """Write markers to etcd and to the volume, and take as many backups as are kept."""
    shop = Shop(cluster.testbed, "shop")
    shop.wait_until_running()
    shop.shell(f"echo {text} >/data/marker")
    shop.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "marker"}, "data": {"text": text}})
    for _ in range(2):
        cluster.testbed.run("backup", "run").expect()


def markers(cluster: Continuous) -> list[str]:
    shop = Shop(cluster.testbed, "shop")
    in_volume = "cat /opt/local-path-provisioner/pvc-*/marker"
    return [shop.kubectl("get configmap marker --output=jsonpath={.data.text}"), cluster.testbed.ssh("cp1", in_volume)]


@pytest.fixture(scope="module")
def world(testbeds: TestbedFactory) -> Iterator[World]:
    lab = testbeds(LabSpec(name=f"{PREFIX}forks", subnet=SUBNET, hosts=HOSTS, options=RELEASE_HOSTS))
    key, identity = pyrage.x25519.Identity.generate(), lab.directory / "key.txt"
    identity.write_text(f"{key}\n")
    store = ObjectStore(lab.directory / "store", str(SUBNET[1]))
    target = bucket_target(store, "backups", lab.directory)
    target["secrets"] = {"secret_access_key": {"file": str(lab.directory / "s3-secret")}}
    backup = {"recipients": [str(key.to_public())], "targets": {"offsite": target}, "continuous": True, "volumes": True}
    backup["keep"] = {"last": 2, "daily": 0, "weekly": 0, "monthly": 0}
    clusters = []
    for kind, (name, host) in zip((Testbed, CopyTestbed), HOSTS.items(), strict=True):
        settings = {"backup": backup, "addons": {"local-path": {}}, "artifacts": current_artifacts(), "power": None}
        settings["cluster"] = {"endpoint": {"vip": str(host.address + 80)}}
        testbed = kind(
            lab.spec.model_copy(update={"hosts": {"cp1": host}}), lab.directory / name, settings, note=lab.note
        )
        testbed.directory.mkdir()
        testbed.write({})
        clusters.append(Continuous(testbed, store, identity))
    store.start()
    try:
        yield World(replace(clusters[0], testbed=with_release(clusters[0].testbed, LATEST)), clusters[1])
    finally:
        store.stop()


def test_a_restore_onto_another_host_forks(world: World) -> None:
    original = world.original.testbed
    original.run("up").expect()
    original.kubectl("create namespace shop")
    Shop(original, "shop").create()
    mark(world.original, "shared")
    restored = world.copy.run(*RESTORE, "--yes").expect(0, "they become the fork", "may still be running")
    original.note(restored.timing)
    assert markers(world.copy) == ["shared", "shared"]


def test_neither_prunes_or_lists_the_other_s_backups(world: World) -> None:
    for name, cluster, other in (("copy", world.copy, world.original), ("original", world.original, world.copy)):
        before = world.snapshots(other)
        mark(cluster, name)
        cluster.testbed.run("backup", "prune").expect()
        assert before
        assert world.snapshots(other) >= before
    for cluster in (world.original, world.copy):
        listed = {f"{backup['id']}.tar.age" for backup in cluster.listing()["backups"]}
        assert {"-fork-" in name for name in listed} == {cluster is world.copy}
    listed = world.copy.testbed.run("backup", "list").expect(0, "the original, from which", "may still be running")
    assert "rclone delete" not in listed.out
    world.copy.testbed.note(listed.out)
    assert "-fork-" in world.copy.run("backup", "rehearse", "--from", "offsite").expect().out


def test_each_restores_its_own(world: World) -> None:
    for name, cluster in (("original", world.original), ("copy", world.copy)):
        cluster.testbed.kubectl(f"create configmap last-of-{name}")
        revision = cluster.revision()
        wait_until(lambda: cluster.has(revision), seconds=120, what="the target has the changes")  # noqa: B023
    for name, cluster in (("original", world.original), ("copy", world.copy)):
        cluster.testbed.ssh("cp1", "mv /opt/local-path-provisioner/pvc-* /opt/lost")
        assert "become the fork" not in cluster.run(*RESTORE, "--yes").expect().text
        assert markers(cluster) == [name, name]
        assert re.findall(r"last-of-(\w+)", cluster.testbed.kubectl("get configmaps")) == [name]


def test_the_fork_is_lost_too(world: World) -> None:
    lab, copy = world.copy.testbed.lab, world.copy
    lab.reinstall("cp1")
    copy.testbed.run("backup", "run").expect()
    parent = copy.fork
    lab.reinstall("copy")
    lab.wait_ssh()
    production = replace(world.original, testbed=replace(world.original.testbed, program=PROGRAM, environment={}))
    refusal = production.run(*RESTORE, "--dry-run").expect(
        9, f"the original on cp1 ({SUBNET[11]})", f"fork {parent} on"
    )
    copy.testbed.note(refusal.err)

    copy.testbed.note(copy.run(*RESTORE, "--yes").expect(0, f"of the fork {parent}").timing)
    assert markers(copy) == ["copy", "copy"]
    listing = json.loads(copy.testbed.run("backup", "list", "--json").out)
    assert [(line["fork"], line["is_ancestor"]) for line in listing["other_lines"]] == [("", True), (parent, True)]
