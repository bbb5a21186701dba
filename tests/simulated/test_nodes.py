"""`node` and `reset`, alone and when they meet other operations and lost hosts."""

import re
import shlex

import pytest

from kbootstrap.planning import planner
from tests.support.simulated.clusters import HOSTS, NEW, bare, running, secrets
from tests.support.simulated.outcomes import GO, kill_points

pytestmark = pytest.mark.long

IDENTITY = "/var/lib/kbootstrap/identity.json"


def refused(cluster, command, code=5):
    """Run a command that must change nothing, as must its dry run. Return the commands that it advises."""
    before = cluster.copy()
    for option in ("--dry-run", "--yes"):
        outcome = cluster.run(f"{command} {option} --json")
        assert outcome.code == code, outcome
    assert cluster.changes_since(before) == []
    return [shlex.join(one) for one in outcome.json["error"]["commands"]]


def test_the_steps_are_shown_before_the_prompt():
    cluster = running()
    outcome = cluster.run("node replace cp3 --force", typed="n")
    assert outcome.code == 130, outcome
    assert "is removed; everything kbootstrap installed is removed" in outcome.text
    assert cluster.changes_since(running()) == []


def test_the_prompt_warns_if_the_newest_backup_would_leave():
    cluster = running()
    cluster.ok("backup run --limit cp3")
    assert "is only on cp3, which leaves the cluster" in cluster.run("node remove cp2 cp3", typed="n").text
    assert "newest backup" not in cluster.run("node replace cp3 --force", typed="n").text
    cluster.ok("backup run --limit cp1")
    assert "newest backup" not in cluster.run("node remove cp2 cp3", typed="n").text


@pytest.mark.parametrize("command", ["remove w9", "remove w9 --gone", "replace w9", "remove cp3", "drain w9"])
def test_an_invalid_request_changes_nothing(command):
    refused(running(), f"node {command}", 3)


def test_the_inventory_is_kept_on_request():
    cluster = running()
    cluster.ok(f"node remove w1 --keep-inventory {GO}")
    assert cluster.inventory == running().inventory
    assert "Removed w1 from" in cluster.ok(f"node remove w1 {GO}").text
    assert "/var/lib/kbootstrap" not in cluster["w1"].disk


@pytest.mark.parametrize("names", ["cp3 cp2", "cp2 cp3"])
def test_a_dead_member_leaves_before_a_live_one(names):
    cluster = running()
    cluster.lose("cp3")
    assert "rotate all" in cluster.ok(f"{refused(cluster, f'node remove {names} --no-verify')[0]} {GO}").text
    assert (cluster.members(), sorted(cluster.nodes())) == (["cp1"], ["cp1", "w1", "w2"])


def test_a_removed_host_is_not_queried_for_the_next_removal():
    cluster = running()
    assert "rotate" not in cluster.ok(f"node remove cp1 cp2 w1 {GO}").text
    assert (cluster.members(), sorted(cluster.nodes())) == (["cp3"], ["cp3", "w2"])
    assert secrets(cluster) == {"saved", "recent"}


def test_an_interrupted_removal_is_named_and_not_undone_by_up():
    cluster = running()
    cluster.run(f"node remove w1 --delete-emptydir-data {GO}", ctrl_c="programs")
    status = cluster.run("status").text
    assert "node remove w1 --delete-emptydir-data" in status
    assert "kbootstrap reset" not in status
    assert "is skipped" in cluster.ok("up").text
    assert "w1" not in cluster.versions()
    for command in ("up --limit w1", "node resume w1"):
        assert refused(cluster, command)[0] == "resume"
    kept = cluster.copy()
    kept.ok(f"node replace w1 --force {GO}")
    kept.ok("status")
    cluster.ok("resume --yes")
    assert "w1" not in (*cluster.nodes(), *cluster.versions())
    cluster.ok("status")


def test_a_removal_that_is_killed_around_its_edit_of_the_inventory_converges():
    points = kill_points(running(), f"node remove w1 {GO}")
    for phase, is_listed in (("marks", True), ("ready", True), ("inventory", False)):
        cluster = points[phase]
        assert ("w1" in cluster.inventory) == is_listed
        assert "rotate" not in cluster.ok("resume --yes").text
        assert "w1" not in cluster.inventory
        cluster.ok("status")


@pytest.mark.parametrize(("phase", "resets"), [("state", True), ("etcd", False), ("ready", False)])
def test_a_resumed_replacement_resets_only_the_old_installation(phase, resets):
    cluster = running()
    cluster.run(f"node replace cp1 --force {GO}", kill=phase)
    assert ("marks@cp1" in cluster.ok("resume --yes").phases) == resets
    assert cluster.members() == ["cp1", "cp2", "cp3"]
    cluster.ok("plan")


@pytest.mark.parametrize("command", ["node replace w1 --force", "node remove w1"])
def test_all_checks_precede_the_reset(command):
    cluster = running()
    yesterday = cluster.inventory
    cluster.inventory = yesterday + "network: {services: 10.99.0.0/16}\n"
    refused(cluster, command)
    cluster.inventory = yesterday
    cluster.ok(f"upgrade --to {NEW} --no-probes {GO}")
    cluster.inventory = yesterday
    refused(cluster, command)


def break_manifest(cluster):
    cluster.inventory += "manifests: {shop: missing.yaml}\n"


def leave_a_worker_behind(cluster):
    cluster.ok(f"upgrade --to {NEW} --no-probes --limit !w2 {GO}")


STATES = {
    "old worker": leave_a_worker_behind,
    "mixed versions": lambda cluster: cluster.run(f"upgrade --to {NEW} --no-probes {GO}", kill="apiservers"),
    "paused rotation": lambda cluster: cluster.ok("rotate all --pause --yes"),
    "drained worker": lambda cluster: cluster.ok("node drain w2"),
    "drained member": lambda cluster: cluster.ok("node drain cp1"),
    "dead worker": lambda cluster: cluster.lose("w2"),
    "missing file": break_manifest,
}


@pytest.mark.parametrize("state", STATES)
def test_repairs_work(state):
    cluster = running()
    STATES[state](cluster)
    cluster.swap("cp3")
    is_whole = state in ("paused rotation", "missing file")
    assert ("Not verified" not in cluster.ok("node replace cp3 --yes").text) == is_whole
    assert cluster.members() == ["cp1", "cp2", "cp3"]
    assert ("Not verified" not in cluster.ok("node remove w1 --yes").text) == is_whole
    assert sorted(cluster.nodes()) == ["cp1", "cp2", "cp3", "w2"]
    assert ("cp1" in cluster.versions("kube-apiserver")) == (state != "drained member")
    assert secrets(cluster) == {"saved", "recent"}


def test_workers_are_repaired_while_a_control_plane_host_is_dead():
    cluster = running()
    cluster.lose("cp1")
    cluster.ok(f"node replace w2 --force {GO}")
    cluster.ok(f"node remove w1 {GO}")
    refused(cluster, "node replace cp2 --force")


def test_the_quorum_must_not_depend_on_a_drained_host():
    cluster = running()
    cluster.ok("node drain cp1")
    assert "quorum would depend on cp1" in cluster.run(f"node replace cp2 --force {GO}").text
    cluster.ok("node resume cp1")
    cluster.ok("status")


def test_a_drained_host_can_be_replaced():
    cluster = running()
    cluster.ok("node drain cp1")
    cluster.ok(f"node replace cp1 --force {GO}")
    cluster.ok("plan")
    assert "cp1" in cluster.versions("kube-apiserver")


def test_the_advice_for_a_lost_member_never_leaves_two():
    cluster = running()
    cluster.lose("cp3")
    assert refused(cluster, "up", 4) == ["node replace cp3"]
    replace, meanwhile = refused(cluster, "node replace cp3")
    cluster.ok(meanwhile)
    cluster.swap("cp3")
    assert "rotate all" in cluster.ok(f"{replace} {GO}").text
    cluster.ok("plan")


@pytest.mark.parametrize("limit", ["", "--limit w2"])
def test_a_removed_host_is_refused_until_the_inventory_lists_it(limit):
    cluster = running()
    cluster.lose("w2")
    [remove] = refused(cluster, refused(cluster, "up", 4)[0])
    assert "`kbootstrap rotate ca`" in cluster.ok(f"{remove} {GO}").text
    cluster["w2"].boot()
    cluster.ok("up")
    assert "w2" not in cluster.nodes()
    cluster.inventory = running().inventory
    cluster.ok(f"up --revert {limit}")
    assert "w2" in cluster.nodes()


def test_an_interrupted_reset_keeps_the_identity_and_resumes():
    cluster = kill_points(running(), "reset --yes")["system"]
    assert all(IDENTITY in cluster[name].disk for name in HOSTS)
    assert "removes the cluster production" in cluster.ok("resume", typed="production").text
    assert not any("/var/lib/kbootstrap" in cluster[name].disk for name in HOSTS)
    assert cluster.ok("reset --json").json["changes"] == 0


def test_the_advice_of_a_reset_with_a_lost_host_keeps_its_options():
    cluster = running()
    cluster.lose("cp3")
    [command] = refused(cluster, "reset --keep-data", 4)
    cluster.ok(f"{command} --yes")
    assert cluster.versions() == {}
    assert "/var/backups/kbootstrap" in cluster["cp1"].disk


def test_a_reinstalled_machine_is_removed_without_a_trace():
    cluster = running()
    cluster.swap("w1")
    cluster.ok(f"node remove w1 {GO}")
    assert "w1" not in cluster.nodes()
    assert "/var/lib/kbootstrap" not in cluster["w1"].disk


def test_a_recovery_is_advised_only_until_etcd_has_a_quorum():
    cluster = running()
    cluster.lose("cp2", "cp3")
    cluster.ok(f"{refused(cluster, 'up', 4)[0]} {GO}")
    assert refused(cluster, "up", 4) == ["node replace cp2 cp3", "node remove cp2 cp3 --gone"]
    cluster.ok(f"node remove cp2 cp3 --gone {GO}")


def test_etcd_moves_before_its_last_host_is_removed():
    cluster = bare(("cp1", "w1", "w2"))
    cluster.inventory = cluster.inventory.replace("[worker]", "[etcd]", 1)
    cluster.ok("up")
    cluster.run(f"node remove w1 {GO}", kill="state")
    cluster.ok("resume --yes")
    assert cluster.members() == ["cp1"]
    assert "/var/lib/kbootstrap" not in cluster["w1"].disk


@pytest.mark.parametrize("phase", ["prepare", "endpoint"])
def test_a_host_is_lost_during_the_first_installation(phase):
    cluster = bare()
    cluster.run("up", kill=phase)
    cluster.lose("cp1")
    [command] = refused(cluster, "up", 4)
    cluster.swap("cp1")
    cluster.ok(f"{command} {GO}" if command != "up" else command)
    assert len(cluster.nodes()) == len(HOSTS)


def test_a_second_member_is_lost_during_a_replacement():
    cluster = running()
    cluster.run(f"node replace cp2 --force {GO}", kill="marks")
    cluster.lose("cp1")
    assert refused(cluster, "rotate all")[0] == "recover --without cp1"


def test_objects_are_pruned_while_the_first_control_plane_host_is_new():
    cluster = running()
    without = cluster.inventory
    cluster.files["app.yml"] = "{apiVersion: v1, kind: ConfigMap, metadata: {name: app, namespace: default}}"
    cluster.inventory += "manifests: {app: app.yml}\n"
    cluster.ok("up")
    cluster.inventory = without + "manifests: {}\n"
    cluster.swap("cp1")
    cluster.ok(f"node replace cp1 {GO}")
    cluster.ok("plan")


def test_no_object_is_looked_up_before_the_quorum_is_repaired(monkeypatch):
    cluster, lookups, follow_up_facts = running(), [], planner.follow_up_facts
    cluster.files["app.yml"] = "{apiVersion: v1, kind: ConfigMap, metadata: {name: app, namespace: default}}"
    cluster.inventory += "manifests: {app: app.yml}\n"

    def recording(steps, seen):
        lookups.extend(facts := follow_up_facts(steps, seen))
        return facts

    monkeypatch.setattr(planner, "follow_up_facts", recording)
    cluster.ok("up")
    assert lookups
    lookups.clear()
    for host in ("cp2", "cp3"):
        cluster[host].sh("systemctl stop etcd")
    cluster.ok("up")
    assert lookups == []
    cluster.ok("plan")


def test_one_of_three_etcd_hosts_is_renamed_as_the_manual_says():
    cluster = running()
    original = cluster.inventory
    renamed = cluster.inventory = original.replace("cp3:", "cp9:")
    assert "manual nodes rename-a-host" in cluster.run("up").text
    cluster.inventory = re.sub(r"((?:cp1|cp2|w1):.*)]", r"\1, etcd]", original)
    cluster.ok("up")
    cluster.ok(f"node remove cp3 {GO}")
    cluster.inventory = renamed
    cluster.ok("up")
    assert (cluster.members(), sorted(cluster.nodes())) == (["cp1", "cp2", "cp9"], ["cp1", "cp2", "cp9", "w1", "w2"])
    assert secrets(cluster) == {"saved", "recent"}
