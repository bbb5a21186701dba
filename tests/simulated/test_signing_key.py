"""The key that signs backups: on the hosts, in the inventory, through rotations and onto new hosts."""

import re

import pytest
import yaml

from kbootstrap.agent.storage.signatures import UNSIGNED, parse_key_file
from kbootstrap.facts.installed.signing import SIGNING_KEY
from tests.support.forgery import forge_backup
from tests.support.simulated.clusters import KEY_FILE, bare, copy_backups, inventory, running, secrets
from tests.support.simulated.kubeadm import kubeadm
from tests.support.simulated.outcomes import RESTORE

pytestmark = pytest.mark.long

HOSTS = ("cp1", "w1")
BACKUPS = "/var/lib/kbootstrap/backups"


def key_on(sim, host="cp1"):
    return parse_key_file(sim[host].disk.text(str(SIGNING_KEY)).encode())


def listed(sim):
    return yaml.safe_load(sim.inventory)["backup"].get("signers", [])


def test_a_saved_plan_installs_the_key_on_the_etcd_hosts_and_in_the_inventory():
    sim = bare(HOSTS)
    assert sim.run("plan --output plan.json").code == 2
    assert listed(sim) == []
    sim.ok("up --plan plan.json")
    assert listed(sim) == [key_on(sim).signer]
    assert not sim["w1"].disk.find(str(SIGNING_KEY))
    assert sim["cp1"].disk.text("/var/lib/kbootstrap/inventory.yml") == sim.inventory
    sim.ok("plan")


def test_an_inventory_without_the_line_is_current_and_status_names_it():
    sim = running(HOSTS)
    written, sim.inventory = sim.inventory, inventory(HOSTS)
    assert "signers" not in sim.ok("plan --output plan.json").text
    assert key_on(sim).signer in sim.ok("status --json").text
    sim.inventory = written
    assert "backup-signer-unlisted" not in sim.ok("status --json").text
    sim.ok("up --plan plan.json")
    sim.inventory = inventory(HOSTS)
    sim.ok("up")
    assert sim.inventory == written


def test_an_inventory_on_standard_input_gets_a_warning_with_the_line():
    sim = bare(HOSTS)
    outcome = sim.ok("up -i -", typed=sim.inventory)
    assert (listed(sim), f"signers: [{key_on(sim).signer}]" in " ".join(outcome.text.split())) == ([], True)


def test_a_host_gets_its_lost_key_back_from_the_others():
    sim = running()
    key = key_on(sim)
    sim["cp1"].sh(f"head -n 1 {SIGNING_KEY} >/tmp/key; cp /tmp/key {SIGNING_KEY}")
    sim["cp2"].sh(f"rm {SIGNING_KEY}")
    sim.ok("up")
    assert ({key_on(sim, host) for host in ("cp1", "cp2", "cp3")}, listed(sim)) == ({key}, [key.signer])


def test_a_cluster_with_unsigned_backups_still_restores_them(tmp_path):
    sim = running(HOSTS)
    sim["cp1"].sh(f"rm {SIGNING_KEY} {BACKUPS}/production-*")
    sim.inventory = inventory(HOSTS)
    sim.ok("backup run")
    sim.ok("up")
    assert listed(sim) == [key_on(sim).signer, UNSIGNED]
    copy_backups(sim, tmp_path)
    sim.swap(*HOSTS)
    assert "is unverified" in sim.ok(f"{RESTORE} --from {tmp_path}").text
    assert key_on(sim).signer in listed(sim)
    sim.ok("plan")
    sim.inventory = sim.inventory.replace(f", {UNSIGNED}", "")
    sim.ok("up")
    assert sim.run(f"{RESTORE} --from {tmp_path} {max(tmp_path.glob('*.tar.age')).name.partition('.')[0]}").code == 9


@pytest.mark.parametrize("kept", ["before the rotation", "after the rotation", "in the backup"])
def test_the_inventory_the_age_key_and_the_backups_are_enough_after_a_rotation(tmp_path, kept):
    sim = running(HOSTS)
    before, former = sim.inventory, key_on(sim)
    sim.run("rotate all -y --ignore-dependents", kill="signing-key")
    sim.ok("resume -y")
    key = key_on(sim)
    assert (listed(sim), len(key.endorsements)) == ([former.signer, key.signer], 1)
    sim.ok("plan")
    copy_backups(sim, tmp_path)
    sim.swap(*HOSTS)
    if kept == "in the backup":
        sim.ok(f"inventory recover {tmp_path} --identity {KEY_FILE} --overwrite")
        assert listed(sim) == []
    else:
        sim.inventory = before if kept.startswith("before") else sim.inventory
        newest = max(tmp_path.glob("*.tar.age")).name.partition(".")[0]
        forge_backup(tmp_path, newest, "own key", name=newest.replace("cp1", "cp2"))
    outcome = sim.ok(f"{RESTORE} --from {tmp_path}")
    assert ("is unverified" in outcome.text) == (kept == "in the backup")
    assert (secrets(sim), key_on(sim), {*listed(sim)}) == ({"saved", "recent"}, key, {*key.trusted})
    sim.ok("plan")


def test_the_hosts_and_the_key_export_tell_the_signers_too(tmp_path):
    sim = running(HOSTS)
    sim.inventory = inventory(HOSTS)
    copy_backups(sim, tmp_path)
    sim.ok(f"backup export-keys --output {tmp_path}/export")
    [export], [archive] = tmp_path.glob("export/*.age"), tmp_path.glob("*.tar.age")
    name = forge_backup(tmp_path, archive.name.partition(".")[0], "own key")
    for options in ("", f"--keys {export}"):
        outcome = sim.run(f"{RESTORE} {name} --from {tmp_path} {options}")
        assert (outcome.code, bool(re.search(r"unknown\s+key", outcome.text))) == (9, True)
        sim.swap(*HOSTS)


def test_a_kubeadm_cluster_signs_too(tmp_path):
    sim = kubeadm()
    assert listed(sim) == [key_on(sim).signer]
    copy_backups(sim, tmp_path)
    assert "unverified" not in sim.ok(f"{RESTORE} --from {tmp_path}").text
