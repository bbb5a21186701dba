"""`--dry-run` only reads, and refuses what the real run refuses."""

import json
from functools import cache

import pytest

from kbootstrap.engine.lock import new_owner
from kbootstrap.facts.installed.runs import OWNER_FILE
from kbootstrap.formats import to_value
from kbootstrap.operations.backup.operations import PruneBackups
from kbootstrap.operations.runner.proposal import Proposal
from tests.support.simulated.clusters import KEY_FILE, NEW, running

UPGRADE = f"upgrade --to {NEW} --no-probes"
PLAYBOOK = "playbook run playbook.yml"
DRILL = "drill run apiserver-stop --yes-break-production production"

CONSEQUENCES = {
    "up": "restart kubelet",
    PLAYBOOK: "restart kubelet",
    "certs renew --all": "apiserver.crt",
    "reboot": "reboot the host",
    UPGRADE: NEW,
    "node drain w1": "cordon the node",
    "node resume w1": "restart kubelet",
    "node remove w1": "shop/web",
    "node replace w1 --force": "shop/web",
    "rotate ca": "Replaces",
    "reset": "delete /var/lib/etcd/member",
    f"restore --identity {KEY_FILE}": "All writes since the backup will be lost",
}


@cache
def _drifted():
    sim = running(("cp1", "w1", "w2"))
    sim.files["playbook.yml"] = (
        "name: own\nphases: [{phase: nodes, hosts: [w1], components: [kubelet], rolling: true, guards: [drained]}]"
    )
    sim["w1"].sh("echo '# by hand' >>/etc/systemd/system/kubelet.service")
    return sim


@pytest.fixture
def drifted():
    return _drifted().copy()


@pytest.mark.parametrize("command", CONSEQUENCES)
def test_a_dry_run_only_reads_and_shows_the_consequences(command, drifted):
    outcome = drifted.run(f"{command} --dry-run --json")
    assert outcome.code == 2, outcome
    assert "drains" in outcome.json
    assert CONSEQUENCES[command] in outcome.stdout
    assert drifted.changes_since(_drifted()) == []


def test_the_dry_run_of_a_restore_ends_with_what_is_lost(drifted):
    command = f"restore --identity {KEY_FILE} --dry-run"
    outcome = drifted.run(command)
    assert (outcome.code, "All writes since the backup will be lost" in outcome.stdout) == (2, True)
    assert len(outcome.stdout.splitlines()) < 10
    assert "fence the apiserver" in drifted.run(f"{command} --verbose").stdout


@pytest.mark.parametrize("command", [*CONSEQUENCES, "restore --undo", "resume"])
def test_a_locked_cluster_is_refused(command, drifted):
    owner = json.dumps(to_value(new_owner("upgrade")))
    drifted["cp1"].sh(f"mkdir -p /proc/7 /run/kbootstrap; printf '%s' '7 {owner}' >{OWNER_FILE}")
    assert drifted.run(f"{command} --dry-run").code == 6


def add_bare_pod(sim):
    sim.api.patch("pods", "shop", "alone", {"spec": {"nodeName": "w1"}, "status": {"phase": "Running"}})


@pytest.mark.parametrize("command", ["reboot", UPGRADE, "node drain w1", PLAYBOOK])
def test_a_blocked_drain_is_refused_as_in_the_real_run(command, drifted):
    add_bare_pod(drifted)
    real = drifted.run(f"{command} --json")
    assert real.code == 5, real
    assert drifted.run(f"{command} --dry-run --json").json == real.json
    assert drifted.run(f"{command} --dry-run --force").code == 2


def test_upgrade_plan_only_warns_of_a_blocked_drain(drifted):
    add_bare_pod(drifted)
    outcome = drifted.run(f"{UPGRADE} --plan")
    assert outcome.code == 2
    assert "shop/alone" in outcome.stdout


@pytest.mark.parametrize("command", ["reboot", UPGRADE])
def test_an_unhealthy_control_plane_stops_a_rollout_before_it_is_recorded(command, sim):
    sim["cp2"].sh("systemctl stop etcd")
    before = sim.copy()
    assert [sim.run(f"{command} {flag}").code for flag in ("--dry-run", "")] == [7, 7]
    assert sim.changes_since(before) == []


def test_a_stale_saved_plan_is_refused(drifted):
    assert drifted.run("plan --output saved.plan").code == 2
    assert drifted.run("up --plan saved.plan --dry-run").code == 2
    drifted["w2"].sh("systemctl stop kubelet")
    assert drifted.run("up --plan saved.plan --dry-run").code == 1


@pytest.mark.parametrize("command", ["up --dry-run", "certs renew --dry-run", "reboot --only-needed --dry-run"])
def test_nothing_to_do_is_success(command, sim):
    assert sim.ok(command).stdout == "Nothing to change.\nDry run: nothing was changed.\n"


def test_reboots_are_listed_in_order_with_the_etcd_leader_last(sim):
    value = sim.run("reboot --dry-run --json").json
    assert value["restarts"]["reboot the host"] == [*value["drains"]] == ["cp2", "cp3", "cp1", "w1", "w2"]


def test_a_drill_needs_permission_and_a_steady_cluster(sim):
    assert sim.run("drill run apiserver-stop --dry-run").code == 5
    assert (outcome := sim.run(f"{DRILL} --dry-run")).code == 2, outcome
    sim["cp1"].sh("systemctl stop etcd")
    assert sim.run(f"{DRILL} --dry-run").code == 5


def test_backup_prune_plan_keeps_its_exit_code(sim, monkeypatch):
    def propose(_operation, run):
        assert run.dry_run
        return Proposal(run, (), summary=[("cp1", "b1")])

    monkeypatch.setattr(PruneBackups, "propose", propose)
    assert [sim.run(f"backup prune {flag}").code for flag in ("--dry-run", "--plan")] == [2, 0]
