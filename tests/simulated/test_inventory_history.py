"""Commands with an inventory, or a copy of a playbook, that is older than the cluster."""

import json
import shlex
from functools import cache

import pytest

from kbootstrap.resources import directory
from tests.support.simulated import clusters
from tests.support.simulated.clusters import HOSTS, address
from tests.support.simulated.identities import RESTORE, STATE, age, as_released, refused

pytestmark = pytest.mark.long

__all__ = ["age"]
OUTDATED = "inventory-outdated"
SETTING = "host: {journal_max_use: 2G}\n"


@cache
def grown():
    """A cluster that has got w3, with the inventory from before."""
    simulation = clusters.running()
    simulation.world.add_host("w3", address("w3"))
    simulation.inventory = clusters.inventory((*HOSTS, "w3"))
    simulation.ok("up")
    simulation.inventory = clusters.inventory()
    return simulation


@cache
def shrunk():
    """A cluster that has removed w2, with the inventory from before."""
    simulation = clusters.running()
    simulation.ok("node remove w2 -y --keep-inventory")
    return simulation


def stored(simulation, name="inventory.yml"):
    return simulation["cp2"].sh(f"cat {STATE}/{name}")


@pytest.mark.parametrize("command", ["up", "rotate ca -y", f"upgrade --to {clusters.NEW} -y"])
def test_an_edited_inventory_without_the_newest_worker(age, command):
    simulation = age(grown().copy())
    simulation.inventory += SETTING
    error = refused(simulation, command, OUTDATED)
    assert "lacks w3" in str(error)
    assert "(`up`)" in str(error)
    simulation.ok(shlex.join(error["commands"][0]))
    assert SETTING in simulation.files["inventory.yml.replaced"]
    simulation.ok("plan")


def test_hosts_without_a_copy_still_know_the_newest_worker():
    simulation = as_released(grown().copy())
    for name in HOSTS:
        simulation[name].sh(f"rm -f {STATE}/inventory.yml")
    assert f"add `w3: {{address: {address('w3')}" in str(refused(simulation, "rotate ca -y", OUTDATED))


def test_a_repair_without_a_worker_warns_and_keeps_the_copy(age):
    simulation = age(grown().copy())
    simulation.swap("w1")
    assert "lacks w3" in simulation.ok("node replace w1 -y").text
    assert "w3" in stored(simulation)
    refused(simulation, "rotate ca -y", OUTDATED)
    simulation.lose("w3")
    simulation.ok("node remove w3 --gone -y")
    assert "w3" not in stored(simulation) + simulation.ok("up").text


def test_up_does_not_close_the_firewalls_to_a_lacking_host():
    simulation = clusters.running()
    simulation.inventory = clusters.inventory(HOSTS[:-1])
    assert simulation.run("up --dry-run").code == 2
    simulation.inventory += "host: {firewall: manage}\n"
    refused(simulation, "up", OUTDATED)


def test_a_node_that_was_deleted_by_hand_is_not_missed():
    simulation = grown().copy()
    simulation.lose("w3")
    simulation["cp1"].sh("kubectl delete node w3")
    assert "lacks" not in simulation.ok("up").text
    assert "w3" not in stored(simulation)


def test_a_removed_host_returns_only_on_purpose(age):
    simulation = age(shrunk().copy())
    simulation.inventory += SETTING
    assert "(`node remove w2`)" in str(refused(simulation, "up", OUTDATED))
    assert "inventory-removed-host" in simulation.run("status --json").stdout
    assert simulation.run("plan").code == 2
    simulation.ok("up --revert")
    assert "w2" in simulation.nodes()
    assert "inventory:" not in simulation.ok("up").text


def test_a_removed_host_with_a_new_address_is_a_new_one():
    simulation = shrunk().copy()
    simulation.world.add_host("w2", address("w9"))
    simulation.inventory = simulation.inventory.replace(address("w2"), address("w9"))
    simulation.ok("up")


@pytest.mark.parametrize("start", [grown, shrunk])
def test_a_restore_works_with_the_inventory_of_its_backup(start):
    simulation = start().copy()
    assert "inventory: l" in simulation.ok(RESTORE).text


def test_a_host_that_a_restore_left_out_is_not_forgotten():
    simulation = grown().copy()
    simulation.inventory = clusters.inventory((*HOSTS, "w3"))
    simulation.run(RESTORE, ctrl_c="fence@w3")
    simulation.inventory = clusters.inventory()
    simulation.ok("resume -y")
    assert "inventory-lacks-host" in simulation.run("status --json").stdout
    simulation.ok(shlex.join(refused(simulation, "up", OUTDATED)["commands"][0]))
    simulation.ok("up")
    assert "w3" in simulation.nodes()


def test_the_former_address_of_a_replaced_host():
    simulation = clusters.running()
    simulation.world.add_host("w2", address("w9"))
    simulation.inventory = clusters.inventory().replace(address("w2"), address("w9"))
    simulation.ok("node replace w2 -y --force")
    simulation.world.add_host("spare", address("w2"))
    simulation.inventory = clusters.inventory()
    assert address("w9") in str(refused(simulation, "up", OUTDATED))


def test_a_harmless_revert_warns_once_and_keeps_the_newer_copy():
    simulation = clusters.running()
    simulation.inventory += SETTING
    assert "earlier" not in simulation.ok("up").text
    simulation.inventory = clusters.inventory()
    assert "earlier values for host.journal_max_use, changed by" in simulation.ok("up").text
    assert "earlier" not in simulation.ok("up").text
    assert "2G" in stored(simulation, "inventory.replaced.yml")
    assert "2G" not in stored(simulation) + stored(simulation, "inventory-history.json")


def test_comments_and_ssh_settings_are_no_generation_and_a_damaged_history_is_repaired():
    simulation = clusters.running()
    simulation["cp2"].sh(f"echo x >{STATE}/inventory-history.json")
    simulation.inventory += "# mine\nssh: {port: 2222}\n"
    simulation.ok("up")
    assert len(json.loads(stored(simulation, "inventory-history.json"))["generations"]) == 1


def test_a_schedule_is_written_only_after_the_checks():
    simulation = shrunk().copy()
    before = simulation.inventory
    assert (simulation.run("backup schedule daily").code, simulation.inventory) == (5, before)
    simulation = clusters.running()
    simulation.ok("backup schedule '0 3 * * *'")
    assert "0 3 * * *" in simulation.inventory
    assert stored(simulation) == simulation.inventory.strip()
    simulation.ok("plan")


def test_a_schedule_leaves_the_other_edits_to_up():
    simulation = clusters.running()
    simulation.world.add_host("w3", clusters.address("w3"))
    simulation.inventory = clusters.inventory((*clusters.HOSTS, "w3")).replace(
        "backup:\n", "backup:\n  bandwidth: 1M\n"
    )
    simulation.inventory += "host: {packages: [jq]}\n"
    before = simulation.copy()
    simulation.ok("backup schedule '0 3 * * *'")
    changed = [name for name in simulation.changes_since(before) if ":/etc/" in name or name.startswith("w3")]
    assert changed
    assert [name for name in changed if "etcd-backup" not in name] == []
    assert "0 3 * * *" in stored(simulation)
    assert "jq" not in stored(simulation)
    assert "etcd-backup.timer" not in simulation.run("plan --limit etcd").text
    simulation.ok("up")
    assert stored(simulation) == simulation.inventory.strip()


@pytest.mark.parametrize("component", ["etcd-defrag", "volume-backup"])
def test_a_setting_that_a_copy_of_up_cannot_apply_is_named(component):
    simulation = clusters.running()
    simulation.inventory += "etcd: {defrag: {schedule: weekly}}\n"
    simulation.files["up.yml"] = (directory("playbooks") / "up.yml").read_text().replace(f"[{component}]", "[packages]")
    text = simulation.ok("playbook run up.yml").text
    assert text.count("cannot apply") == text.count("cannot apply `etcd.defrag`") == (component == "etcd-defrag")


def test_a_repair_with_the_inventory_from_before_an_upgrade():
    sim = clusters.running()
    yesterday = sim.inventory
    sim.ok(f"upgrade --to {clusters.NEW} --no-probes --no-verify")
    sim.inventory = yesterday
    sim["w1"].sh("systemctl stop kubelet")
    first = sim.run("status --json").json["problems"][0]
    assert (first["code"], first["commands"]) == ("version-older", [["upgrade", "--to", clusters.NEW]])
    sim.ok(f"upgrade --to {clusters.NEW} --no-probes --no-verify")
    sim.ok("up")
    sim.ok("status")
