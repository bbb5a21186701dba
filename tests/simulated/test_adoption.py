"""`adopt` checks first, and has a way on from every interruption."""

import pytest
import yaml

from tests.simulated.kubeadm import kubeadm
from tests.simulated.test_keys import SMALL, advice, unfinished
from tests.simulated.test_operations import assert_settled


def clone_machine_id(sim):
    sim["w1"].disk.put("/etc/machine-id", sim["cp1"].disk.text("/etc/machine-id"))


def enable_swap(sim):
    sim["w1"].disk.put("/proc/meminfo", "MemTotal: 8388608 kB\nSwapTotal: 1048576 kB\n")


def break_a_manifest(sim):
    sim.files["shop.yml"] = "kind: [\n"
    sim.inventory += "manifests:\n  shop: {path: shop.yml}\n"


@pytest.mark.parametrize(
    ("damage", "text"),
    [(clone_machine_id, "machine-id"), (enable_swap, "swap enabled"), (break_a_manifest, "shop.yml")],
)
def test_what_would_stop_up_is_found_before_the_first_change(damage, text):
    sim = kubeadm()
    damage(sim)
    before = sim.copy()
    for command in ("adopt --plan", "adopt -y"):
        done = sim.run(command)
        assert (done.code in (3, 5), text in done.text, sim.changes_since(before)) == (True, True, []), done


def test_what_appears_during_the_run_is_found_while_it_can_be_undone():
    sim = kubeadm()
    done = sim.run("adopt -y", after_phase=lambda _point: clone_machine_id(sim))
    assert (done.code, "nothing was changed" in done.text, "managed_by" in sim.inventory) == (7, False, True), done
    sim.ok("resume --rollback")
    assert (sim["cp1"].running("etcd").unit, unfinished(sim)) == ("etcd.yaml", [])


@pytest.fixture(scope="module")
def killed():
    """What a kill after each phase leaves."""
    sim, states = kubeadm(), {}
    sim.ok("adopt -y", after_phase=lambda point: states.setdefault(point, sim.as_if_killed()))
    return states


@pytest.mark.parametrize("point", ["node@w1", "daemon-set@cp1", "archive@cp1", "ready@cp1"])
def test_resume_ends_the_adoption(killed, point):
    sim = killed[point].copy()
    assert unfinished(sim) == ["adopt"]
    assert "kbootstrap manages" in sim.ok("resume -y").text
    assert_settled(sim, SMALL)


def test_without_the_only_apiserver_it_is_undone(killed):
    sim = killed["etcd@cp1"].copy()
    sim.ok(advice(sim, "resume -y", 5))
    sim.ok("status")


def test_another_machine_gets_the_new_inventory_in_the_last_step(killed):
    sim = killed["daemon-set@cp1"].copy()
    sim.inventory = kubeadm().inventory
    sim.ok(advice(sim, "resume -y", 5))
    assert advice(sim, "resume --rollback", 5) == "resume"
    sim.ok("resume -y")
    assert_settled(sim, SMALL)


def test_a_host_that_is_lost_after_the_last_step_is_replaced(killed):
    sim = killed["ready@cp1"].copy()
    sim.lose("w1")
    assert advice(sim, "resume -y", 4) == "node replace w1"


@pytest.mark.parametrize("point", ["node@w1", "daemon-set@cp1"])
def test_a_host_that_is_lost_earlier_is_deleted_by_hand(killed, point):
    sim = killed[point].copy()
    sim.lose("w1")
    command, settings = advice(sim, "resume -y", 4), yaml.safe_load(sim.inventory)
    sim["cp1"].sh("kubectl --kubeconfig=/etc/kubernetes/admin.conf delete node w1")
    del settings["hosts"]["w1"]
    sim.inventory = yaml.safe_dump(settings)
    sim.ok(f"{command} -y")
    assert_settled(sim, ["cp1"])
