"""Continuous backups on dedicated etcd hosts, through an undone recovery, a reverted upgrade and a reinstallation."""

import re
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import standard
from tests.support.e2e.continuous import continuous_cluster
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.members import cluster_id, write
from tests.support.e2e.versions import DEFAULT, NEWER
from tests.support.e2e.waiting import wait_until

CONFIRMED = ("--yes", "--no-verify")


@pytest.fixture(scope="module")
def cluster(new_testbed):
    spec = standard(name=f"{PREFIX}apart", subnet=IPv4Network("198.18.141.0/24"), control_planes=1, workers=0, etcd=3)
    with continuous_cluster(new_testbed(spec)) as found:
        yield found


def await_backup(cluster):
    revision = cluster.revision()
    wait_until(lambda: cluster.has(revision), seconds=180, what="the present is at the target")
    return revision


def test_a_service_is_restored_although_its_node_port_is_taken(cluster):
    testbed, service = cluster.testbed, "create service nodeport web --tcp=80 --node-port=30080"
    await_backup(cluster)
    testbed.kubectl("create namespace shop")
    testbed.kubectl(f"{service} --namespace=shop")
    restore = ("restore", "--namespace", "shop", "--to", f"rev:{await_backup(cluster)}", "--yes")
    cluster.run(*restore).expect()
    testbed.kubectl("delete service web --namespace=shop")
    testbed.kubectl(service)
    cluster.run(*restore).expect(0, "30080")
    testbed.kubectl("get service web --namespace=shop")


def test_a_recovery_is_undone_when_the_lost_hosts_return_with_newer_data(cluster):
    testbed = cluster.testbed
    survivor, first, second = cluster.members
    former = cluster_id(testbed, survivor)
    testbed.ssh(survivor, "systemctl stop etcd")
    newer = write(testbed, "cp1")
    with testbed.without_power(first), testbed.without_power(second):
        testbed.ssh(survivor, "systemctl start --no-block etcd")
        testbed.run("recover", *CONFIRMED, "--without", first, "--without", second).expect()
        assert testbed.kubectl(f"get {newer} --ignore-not-found") == ""
    testbed.run("restore", "--undo", "--yes").expect()
    assert {cluster_id(testbed, host) for host in cluster.members} == {former}
    testbed.kubectl(f"get {newer}")
    testbed.run("up").expect()


def test_one_command_returns_to_the_data_and_version_before_an_upgrade(cluster):
    testbed = cluster.testbed
    written = write(testbed, "cp1")
    testbed.run("upgrade", "--to", NEWER, "--no-probes", "--no-verify").expect(0, f"restore before-{NEWER}")
    testbed.kubectl(f"delete {written}")
    testbed.run("restore", f"before-{NEWER}", *CONFIRMED).expect()
    testbed.kubectl(f"get {written}")
    assert f"Server Version: v{DEFAULT}" in testbed.kubectl("version")
    testbed.require_converged()


def test_a_new_cluster_of_the_same_name_neither_prunes_nor_hides_the_old_backups(cluster):
    testbed = cluster.testbed
    await_backup(cluster)
    written = write(testbed, "cp1")
    await_backup(cluster)
    testbed.lab.down()
    old = {*cluster.directory.glob("*Z-etcd?.json"), *cluster.directory.glob("changes/*/*.age")}
    Lab.up(testbed.spec)
    testbed.change({"backup": {"keep": {"last": 1, "daily": 0, "weekly": 0, "monthly": 0}}})
    testbed.run("up").expect()
    testbed.run("backup", "run").expect()
    assert all(file.exists() for file in old)
    asked = cluster.run("restore", "--from", "offsite", "--dry-run").expect(9, "several clusters")
    restore = ("restore", *re.findall(r" keys, .*: (.*)", asked.text)[0].split(), "--from", "offsite", *CONFIRMED)
    cluster.run(*restore).expect(5, "`kbootstrap reset")
    testbed.run("reset", "--yes").expect()
    cluster.run(*restore).expect()
    testbed.kubectl(f"get {written}")
