"""Restores and recoveries that are interrupted, lose a host, or meet another operation."""

import json
import shlex
from functools import cache
from unittest.mock import Mock

import pytest

from kbootstrap.backups.serving import placement
from kbootstrap.records.record import RECORD
from kbootstrap.records.restore_record import DONE, IN_PROGRESS
from tests.support.simulated.clusters import (
    KEY_FILE,
    NEW,
    OLD,
    add_application,
    add_secret,
    bare,
    copy_backups,
    running,
    secrets,
)
from tests.support.simulated.outcomes import CONTROL_PLANES, RESTORE

HOSTS = tuple(CONTROL_PLANES)
UNDO = "restore --undo -y"
LOSS = "All writes since the restore will be lost"


@pytest.fixture
def sim():
    return running(HOSTS)


def assert_settled(sim, kept=("saved", "recent")):
    assert (sim.members(), secrets(sim)) == (CONTROL_PLANES, {*kept})
    sim.ok("status")


def advice(sim, command, code):
    """The first command that a refusal advises."""
    before, outcome = sim.copy(), sim.run(f"{command} --json")
    assert (outcome.code, sim.changes_since(before)) == (code, []), outcome
    return shlex.join(outcome.json["error"]["commands"][0]) + " -y"


def as_released(sim):
    """Leave only what releases without the record of operations wrote."""
    for host in CONTROL_PLANES:
        if sim[host].is_on:
            sim[host].sh(f"rm {RECORD.path}")


def lose_quorum(sim):
    for host in ("cp1", "cp2"):
        sim[host].sh("systemctl stop etcd; rm -r /var/lib/etcd/member")


def backup_host(sim):
    return next(host for host in CONTROL_PLANES if any(n.startswith(host) and n.endswith(".age") for n in sim.state()))


@cache
def _killed(phase):
    sim = running(HOSTS)
    sim.run(RESTORE, kill=phase)
    return sim


def killed(phase):
    """A cluster whose restore was killed after this phase."""
    return _killed(phase).copy()


@pytest.fixture
def stale():
    """A cluster that serves, with the Secret `later`, although its restore is unfinished."""
    sim = killed("dns")
    add_secret(sim, "later")
    return sim


def test_an_unfinished_restore_never_stands_in_for_a_new_one(stale):
    stale.ok("backup run")
    stale["cp1"].sh("kubectl --namespace=shop delete secret/saved")
    add_secret(stale, "last")
    assert "restored in" in stale.ok(RESTORE).text
    assert_settled(stale, kept=["saved", "later"])
    stale.ok(UNDO)
    assert secrets(stale) == {"later", "last"}


def test_the_same_backup_is_restored_again_only_once_its_restore_has_ended(stale):
    as_released(stale)
    assert "keeps all writes since" in stale.ok(RESTORE).text
    assert_settled(stale, kept=["saved", "later"])
    assert "will be lost" in stale.ok(RESTORE).text
    assert secrets(stale) == {"saved"}


def latest_backup(sim):
    return sim.run(f"{RESTORE} --dry-run --json").json["summary"][0].split()[0]


@pytest.mark.parametrize(("first", "again"), [("latest", "latest"), ("ID", "ID"), ("latest", "ID"), ("ID", "latest")])
def test_a_repeated_restore_keeps_the_writes_since_the_api_has_started(sim, first, again):
    names = {"latest": "latest", "ID": latest_backup(sim)}
    sim.run(f"{RESTORE} {names[first]}", kill="leaders")
    add_secret(sim, "later")
    sim.run(f"{RESTORE} {names[again]}", kill="dns")
    assert "keeps all writes since" in sim.ok(f"{RESTORE} {names[again]}").text
    assert_settled(sim, kept=["saved", "later"])
    sim.ok(UNDO)
    assert_settled(sim)


def test_a_repeated_restore_leaves_a_lost_quorum_to_recover(stale):
    lose_quorum(stale)
    stale.ok(advice(stale, RESTORE, 5))
    assert_settled(stale, kept=["saved", "later"])


def test_a_repeated_restore_starts_over_if_no_member_has_data(stale):
    for host in CONTROL_PLANES:
        stale[host].sh("systemctl stop etcd; rm -r /var/lib/etcd/member")
    assert "restored in" in stale.ok(RESTORE).text
    assert_settled(stale, kept=["saved"])


def test_a_repeated_return_to_before_an_upgrade_keeps_the_writes_since():
    sim = _upgraded().copy()
    sim.run(f"restore before-{NEW} -y", kill="dns")
    add_secret(sim, "last")
    sim.ok(f"restore before-{NEW} -y")
    assert_runs(sim, OLD)
    assert_settled(sim, kept=["saved", "recent", "last"])


def test_an_interrupted_restore_names_the_way_on(sim):
    error = sim.run(f"{RESTORE} --json", ctrl_c="aside").json["error"]
    assert (error["exit_code"], error["commands"]) == (130, [["resume"], ["restore", "--undo"]])
    declined = sim.run("resume", typed="no")  # before it has written a record of its own
    assert (declined.code, "`kbootstrap restore --undo` reverts it" in declined.text) == (130, True)
    sim.ok(UNDO)
    assert_settled(sim)


def test_a_stale_restore_is_closed_without_loss_or_key(stale):
    as_released(stale)
    del stale.files[KEY_FILE]
    assert LOSS in stale.run("restore --undo", typed="no").text
    assert advice(stale, "up", 5) == advice(stale, "recover -y", 5) == "resume -y"
    assert "restored in" not in stale.ok("resume -y").text
    assert_settled(stale, kept=["saved", "later"])


def test_recover_after_a_stale_restore_uses_the_current_data(stale):
    lose_quorum(stale)
    stale.ok(advice(stale, "resume -y", 5))
    assert_settled(stale, kept=["saved", "later"])


def test_a_stale_restore_is_closed_without_a_lost_host(stale):
    stale.lose("cp1")
    stale.ok("resume -y")
    stale.swap("cp1")
    stale.ok("node replace cp1 -y")
    assert_settled(stale, kept=["saved", "later"])


def test_resume_only_closes_a_restore_that_has_ended():
    sim = killed("dns")
    for host in CONTROL_PLANES:
        sim[host].sh(f"mv {IN_PROGRESS} {DONE}")
    assert sim.ok("resume -y").phases == ["workloads@here"]
    assert_settled(sim, kept=["saved"])


def test_resume_keeps_its_backup():
    sim = killed("send")
    sim.ok("backup run")
    sim.ok("resume -y")
    assert secrets(sim) == {"saved"}


def test_the_undo_skips_an_attempt_that_never_served():
    sim = killed("in-step")
    assert "no write is lost" in sim.run("restore --undo --dry-run").text
    sim.ok(RESTORE)
    assert secrets(sim) == {"saved"}
    assert "rollout restart" in sim.ok(UNDO).text
    assert_settled(sim)


def test_another_backup_replaces_a_halted_restore(sim):
    first = latest_backup(sim)
    sim.ok("backup run")
    sim.run(RESTORE, kill="in-step")
    assert "replaces the unfinished restore" in sim.ok(f"{RESTORE} {first}").text
    assert_settled(sim, kept=["saved"])


def test_a_rollback_does_not_undo_the_restore_before_it(sim):
    sim.ok(RESTORE)
    add_secret(sim, "later")
    sim.run(RESTORE, kill="send")
    sim.run("resume --rollback -y", kill="discard")
    sim.ok("resume -y")
    assert_settled(sim, kept=["saved", "later"])


def test_a_released_restore_asks_for_the_key():
    sim = killed("aside")
    as_released(sim)
    assert "--identity FILE" in sim.run("resume -y").text
    assert advice(sim, "resume -y", 3) == UNDO
    sim.ok(f"resume -y -- --identity {KEY_FILE}")
    assert_settled(sim, kept=["saved"])


@pytest.mark.parametrize("phase", ["aside", "unfence"])
def test_a_released_recovery_is_resumed(sim, phase):
    sim.lose("cp1", "cp2")
    sim.run("recover -y --without cp1 --without cp2", kill=phase)
    as_released(sim)
    sim.ok(advice(sim, "resume -y", 4) if phase == "aside" else "resume -y")
    assert (sim.members(), [*sim.nodes()], secrets(sim)) == (["cp3"], ["cp3"], {"saved", "recent"})


def test_a_host_is_lost_in_a_restore():
    sim = killed("aside")
    lost = next(host for host in CONTROL_PLANES if host != backup_host(sim))
    sim.lose(lost)
    sim.ok(advice(sim, "resume -y", 4))
    sim.swap(lost)
    sim.ok("up")
    assert_settled(sim, kept=["saved"])


def test_the_only_copy_of_the_backup_is_lost_in_a_restore():
    sim = killed("in-step")
    sim.lose(lost := backup_host(sim))
    sim.ok(advice(sim, advice(sim, "resume -y", 4), 9))
    sim.swap(lost)
    sim.ok(f"node replace {lost} -y")
    assert_settled(sim)


def test_the_quorum_is_lost_in_an_undo(sim):
    sim.ok(RESTORE)
    sim.run(UNDO, kill="back")
    sim.lose("cp1", "cp2")
    sim.ok(advice(sim, "resume -y", 5))
    assert secrets(sim) == {"saved", "recent"}


def test_the_survivor_is_lost_in_a_recovery(sim):
    lose_quorum(sim)
    sim.run("recover -y --from cp3", kill="in-step")
    sim.lose("cp3")
    sim.ok(advice(sim, "resume -y", 4))
    assert (sim.members(), secrets(sim)) == (["cp1", "cp2"], {"saved", "recent"})


@pytest.mark.parametrize(
    ("state", "repair"),
    [("upgrade", "recover -y"), ("rotation", RESTORE), ("drained", RESTORE), ("missing-file", RESTORE)],
)
def test_repairs_work_in_any_state(sim, state, repair):
    inventory = sim.inventory
    if state == "upgrade":
        sim.run(f"upgrade --to {NEW} --no-probes", kill="apiservers@cp2")
    elif state == "missing-file":
        sim.inventory += "manifests: {shop: {path: missing.yml}}\n"
    else:
        sim.ok("rotate all --pause -y" if state == "rotation" else "node drain cp2")  # a rotation takes a backup
    versions = sim.versions("kube-apiserver")
    lose_quorum(sim)
    prompt = sim.run(repair.replace(" -y", ""), typed="no").text
    assert ("The maintenance of cp2 ends" in prompt) == (state == "drained")
    sim.ok(repair)
    assert versions.items() <= sim.versions("kube-apiserver").items()
    sim.inventory = inventory
    sim.ok("resume -y")
    assert_settled(sim, kept=["saved"] if repair == RESTORE and state != "rotation" else ["saved", "recent"])


def test_a_backup_from_the_middle_of_an_upgrade_is_restored(sim):
    sim.run(f"upgrade --to {NEW} --no-probes", kill="apiservers@cp2")
    versions = sim.versions("kube-apiserver")
    sim.ok("backup run")
    sim.ok(RESTORE)
    assert (secrets(sim), sim.versions("kube-apiserver")) == ({"saved", "recent"}, versions)


@pytest.mark.parametrize("other_cluster", [False, True])
def test_new_hosts_take_the_identity_of_the_backup(sim, tmp_path, other_cluster):
    identity = "cat /var/lib/kbootstrap/identity.json"
    before = sim["cp2"].sh(identity)
    copy_backups(sim, tmp_path)
    sim.swap(*HOSTS)
    if other_cluster:
        sim.ok("up")
        assert sim.run(f"{RESTORE} --from {tmp_path} --json").json["error"]["code"] == "backup-of-other-cluster"
        return
    sim.run(f"{RESTORE} --from {tmp_path}", kill="unfence")
    sim.ok("resume -y")
    after = json.loads(sim["cp2"].sh(identity))
    assert (after | {"forks": []}, len(after["forks"]), secrets(sim)) == (json.loads(before), 1, {"saved"})
    assert after["forks"][0]["parent_hosts"].keys() == {*HOSTS}


def test_the_restored_leases_are_deleted_before_a_controller_can_lead(sim, tmp_path):
    leases = "etcdctl get --prefix --keys-only /registry/leases/kube-system/kube-"
    assert len(sim["cp1"].sh(leases).split()) == 2
    sim.ok("backup run")
    copy_backups(sim, tmp_path)
    sim.swap(*HOSTS)
    sim.run(f"{RESTORE} --from {tmp_path}", kill="unfence")
    assert sim["cp1"].sh(leases).split() == []


def test_a_resumed_restore_of_objects_keeps_its_backup(sim):
    sim["cp1"].sh("kubectl --namespace=shop delete secret/saved secret/recent")
    sim.run(f"{RESTORE} --namespace shop", kill="objects")
    sim["cp1"].sh("kubectl --namespace=shop delete secret/saved")
    sim.ok("backup run")
    sim.ok("resume -y")
    assert secrets(sim) == {"saved"}


def test_the_cluster_is_not_stopped_for_secrets_that_cannot_be_read(sim):
    sim.api.etcd.put("/registry/secrets/shop/lost", "k8s:enc:secretbox:v1:lost:{}")
    sim.ok("backup run")
    sim.api.etcd.put("/registry/secrets/shop/lost", None)
    assert advice(sim, RESTORE, 9) == "backup list -y"
    forced = shlex.join(sim.run(f"{RESTORE} --json").json["error"]["commands"][1])
    assert sim.run(f"{forced} --dry-run").code == 2


def test_a_mac_reads_the_backup_on_a_bare_host(sim, tmp_path, monkeypatch):
    copy_backups(sim, tmp_path)
    sim.swap(*HOSTS)
    monkeypatch.setattr(placement, "_local_binaries", Mock(side_effect=placement.NotRunnableHere("not for darwin")))
    before = sim.copy()
    assert "the database is not checked" in sim.run(f"{RESTORE} --from {tmp_path} --dry-run").text
    assert sim.changes_since(before) == []
    assert "rehearsing on cp3" in sim.ok(f"{RESTORE} --from {tmp_path}").text
    assert_settled(sim, kept=["saved"])


def test_cronjobs_that_run_again_are_named_and_can_be_suspended(sim):
    job = {"spec": {"schedule": "0 3 * * *"}, "status": {"lastScheduleTime": "2020-01-01T03:00:00Z"}}
    sim.api.patch("cronjobs", "shop", "billing", job)
    sim.ok("backup run")
    assert "CronJob shop/billing was due" in sim.run(f"{RESTORE} --dry-run").text
    sim.run(f"{RESTORE} --suspend-cronjobs", kill="in-step")
    assert "Deployment shop/web 0/2" in sim.ok("resume -y").text  # there is no worker
    assert sim.api.get("cronjobs", "shop", "billing")["spec"]["suspend"]


@cache
def _upgraded():
    sim = running(HOSTS)
    assert f"`kbootstrap restore before-{NEW}`" in sim.ok(f"upgrade --to {NEW} --no-probes").text
    add_secret(sim, "later")
    sim.ok("backup run")
    return sim


def assert_runs(sim, version):
    assert {*sim.versions().values(), *sim.versions("kube-apiserver").values()} == {version}
    assert f"kubernetes: {version}" in sim.inventory
    sim.ok("plan")


@pytest.mark.parametrize("kill", [None, "aside", "unfence"])
def test_one_command_returns_to_before_an_upgrade(kill):
    sim = _upgraded().copy()
    del sim.files[KEY_FILE]
    sim["cp1"].sh("for file in /var/lib/kbootstrap/snapshots/*.db; do echo >>$file; done")
    sim.run(f"restore before-{NEW} -y", kill=kill)
    if kill:
        sim.ok("resume -y")
    assert_runs(sim, OLD)
    assert_settled(sim)


def test_the_return_ends_an_unfinished_upgrade(sim):
    assert sim.run(f"restore before-{NEW} -y").code == 9
    sim.run(f"upgrade --to {NEW} --no-probes", kill="apiservers@cp2")
    sim.ok(f"restore before-{NEW} -y")
    assert_runs(sim, OLD)
    assert_settled(sim)


@pytest.mark.parametrize("is_bare", [False, True])
def test_the_hint_for_a_backup_of_a_newer_version_works(tmp_path, is_bare):
    sim, restore = _upgraded().copy(), f"{RESTORE} --from {tmp_path}"
    copy_backups(sim, tmp_path)
    sim.ok(f"restore before-{NEW} -y")
    if is_bare:
        sim.swap(*HOSTS)
    assert f"set `kubernetes: {NEW}` in the inventory" in sim.run(restore).text
    sim.inventory = sim.inventory.replace(OLD, NEW)
    sim.ok(restore)
    assert_runs(sim, NEW)
    assert_settled(sim, kept=["saved", "recent", "later"])


def test_a_backup_from_before_an_upgrade_is_restored_onto_bare_hosts(sim, tmp_path):
    copy_backups(sim, tmp_path)
    sim.swap(*HOSTS)
    sim.inventory = sim.inventory.replace(OLD, NEW)
    sim.ok(f"{RESTORE} --from {tmp_path}")
    assert_runs(sim, NEW)


def test_a_recovery_is_undone_only_if_the_lost_hosts_return_with_their_data(sim):
    sim.lose("cp1", "cp2")
    sim.ok("recover -y --without cp1 --without cp2")
    add_secret(sim, "later")
    replaced = sim.copy()
    replaced.swap("cp1", "cp2")
    replaced.ok("up")
    assert advice(sim, UNDO, 5) == advice(replaced, UNDO, 5) == "backup list -y"
    sim["cp1"].boot()
    sim["cp2"].boot()
    sim.ok(UNDO)
    assert_settled(sim)


def test_an_undo_leaves_out_a_member_that_joined_later(sim):
    sim.ok(RESTORE)
    sim.swap("cp1")
    sim.ok("node replace cp1 -y")
    for command in sim.run(f"{UNDO} --json").json["error"]["commands"]:
        sim.ok(f"{shlex.join(command)} -y")
    assert_settled(sim)


def test_the_backup_of_a_dedicated_etcd_host_restores_with_the_private_key_alone(tmp_path):
    sim = bare(("cp1", "w1"))
    sim.inventory = sim.inventory.replace("[worker]", "[etcd]")
    sim.ok("up")
    sim.ok("plan")
    add_application(sim)
    copy_backups(sim, tmp_path, ["w1"])
    sim.swap("cp1", "w1")
    sim.ok(f"{RESTORE} --from {tmp_path}")
    assert secrets(sim) == {"saved"}
