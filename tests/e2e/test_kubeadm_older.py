"""A kubeadm cluster of 1.33 with etcd 3.5, whose owner upgrades it without telling kbootstrap, and then loses it."""

import json
import subprocess
from ipaddress import IPv4Network

import pytest

from kbootstrap.components.etcd.backup import DIRECTORY, SERVICE
from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import standard
from tests.support.e2e import foreign
from tests.support.e2e.drilling import REFUSED
from tests.support.e2e.foreign import IDENTITY
from tests.support.e2e.kubeadm import MANIFESTS, OLDER_ETCD, Plain, older_apiserver
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.versions import lab_release

BEFORE, AFTER = "1.33.4", "1.34.3"


@pytest.fixture(scope="module")
def testbed(testbeds, tmp_path_factory):
    spec = standard(name=f"{PREFIX}older", subnet=IPv4Network("198.18.180.0/24"), control_planes=1, workers=1)
    cache = tmp_path_factory.mktemp("cache")
    testbed = foreign.install(Plain(testbeds(spec, None, XDG_CACHE_HOME=str(cache)), BEFORE, OLDER_ETCD))
    older_apiserver(cache, (BEFORE, AFTER))
    testbed.change({"artifacts": {"source": "cache"}})
    return testbed


def scheduled_backup(testbed):
    """Start the timer's service, and return the new ID.json."""
    testbed.ssh("cp1", f"systemctl start {SERVICE} || ! journalctl -u {SERVICE} -n 20 >&2", timeout=300)
    return json.loads(testbed.ssh("cp1", f"cat $(ls {DIRECTORY}/*Z-cp1.json | tail -n 1)"))


@pytest.fixture(scope="module")
def backups(testbed):
    """A backup from before the upgrade, and one from after it. This machine has copies."""
    testbed.run("backup", "schedule", "yearly").expect()
    before = scheduled_backup(testbed)
    Plain(testbed, AFTER).upgrade()
    testbed.kubectl("create configmap upgraded")
    after = scheduled_backup(testbed)
    subprocess.run(["scp", "-qrF", testbed.lab.ssh_config, f"cp1:{DIRECTORY}", testbed.directory], check=True)
    return before, after


def test_backups_and_artifacts_follow_the_versions_that_run(testbed, backups):
    etcd = lab_release().etcd
    assert [(one["kubernetes"], one["etcd"]) for one in backups] == [(BEFORE, OLDER_ETCD), (AFTER, etcd)]
    fetched = testbed.run("artifacts", "fetch", "--source", "cache", "--json").expect(0, AFTER, etcd).out
    assert "kubelet" not in fetched
    testbed.run("adopt", "--dry-run").expect(REFUSED, "3.5.26")


def test_status_names_what_a_restore_would_refuse(testbed, backups):
    testbed.ssh("cp1", f"cd {MANIFESTS}; cp etcd.yaml etcd-external.yaml")
    found = json.loads(testbed.run("status", "--json").out)  # unhealthy if the copy has interrupted etcd
    assert any(
        "a restore would refuse" in one["what"] and "etcd-external" in one["what"] for one in found["weak_points"]
    )


def test_both_backups_restore_with_a_manifest_of_another_name(testbed, backups):
    testbed.ssh("cp1", f"cd {MANIFESTS}; mv etcd.yaml etcd-external.yaml")
    for backup in reversed(backups):
        testbed.run("backup", "rehearse", backup["id"], *IDENTITY).expect(0, "proven")
        testbed.run("restore", backup["id"], *IDENTITY, "--yes", "--no-verify").expect(0, "restored in")
        foreign.require_intact(testbed)
        assert ("upgraded" in testbed.kubectl("get configmaps")) == (backup["kubernetes"] == AFTER)
    assert not any("a restore would refuse" in one for one in foreign.weak_points(testbed))


def test_the_manual_brings_it_back_on_new_hosts(testbed, backups):
    cluster, name = Plain(testbed, BEFORE, OLDER_ETCD), backups[0]["id"]
    testbed.lab.down()
    Lab.up(testbed.spec)
    restore = ("restore", name, *IDENTITY, "--from", "./backups", "--yes", "--no-verify")
    testbed.run(*restore).expect(REFUSED, "restore-onto-new-kubeadm-hosts")
    cluster.install()
    decrypt = f"age --decrypt -i backup.key backups/{name}.tar.age | tar -x keys.tar"
    subprocess.run(decrypt, shell=True, check=True, cwd=testbed.directory)
    cluster.send("cp1", testbed.directory / "keys.tar", "tar -xf - -C / --skip-old-files")
    testbed.run(*restore, "--without", "w1").expect(0, "restored in")
    join = testbed.ssh("cp1", "kubeadm token create --print-join-command")
    testbed.ssh("w1", f"{join} --ignore-preflight-errors=all", timeout=300)
    testbed.ssh("cp1", "install -D /etc/kubernetes/admin.conf ~/.kube/config")
    testbed.run("backup", "run").expect()
    foreign.require_intact(testbed)
