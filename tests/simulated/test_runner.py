"""What the runner does for any operation, and `resume`."""

import json
from dataclasses import replace
from functools import cache

import pytest

from kbootstrap.engine.plan import Plan, Task
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.operations.runner.proposal import Proposal, action
from kbootstrap.operations.runner.stages import script_stage
from kbootstrap.operations.up import Converge
from kbootstrap.records.record import RECORD
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change
from tests.support.simulated.clusters import running

HOSTS = ("cp1", "w1", "w2")
REBOOT = "reboot --limit w1 --limit w2 --delete-emptydir-data"


@pytest.fixture
def small():
    return running(HOSTS)


@cache
def _interrupted():
    sim = running(HOSTS)
    assert "`kbootstrap resume` continues" in sim.run(f"{REBOOT} --verbose", ctrl_c="workers@w1").text
    return sim


@pytest.fixture
def interrupted():
    return _interrupted().copy()


def record(sim):
    return json.loads(sim["cp1"].sh(f"cat {RECORD.path}"))


def last_run(sim):
    entry = json.loads(sim["w1"].sh(f"tail -n 1 {HOST_JOURNAL}"))
    return entry["outcome"], entry["error"]


def test_resume_repeats_the_whole_command_once(interrupted):
    assert f"`{REBOOT}`" in interrupted.run("status").text
    assert interrupted.run("resume --dry-run").code == 2
    assert interrupted.run("resume --abandon --dry-run").code == 2
    assert interrupted.run("resume --rollback").code == 5
    assert interrupted.changes_since(_interrupted()) == []
    interrupted.ok("resume")
    assert "No operation is unfinished" in interrupted.ok("resume").text
    assert [interrupted[host].boots for host in HOSTS] == [1, 2, 2]


def test_an_abandoned_operation_blocks_nothing(interrupted):
    assert interrupted.run("rotate ca --dry-run --json").json["error"]["code"] == "operation-unfinished"
    interrupted.ok("resume --abandon")
    assert interrupted.run("rotate ca --dry-run").code == 2


@pytest.mark.parametrize("command", ["up", "resume", "certs renew"])
def test_a_host_that_is_shutting_down_is_not_changed(interrupted, command):
    interrupted["w1"].is_shutting_down = True
    refused = interrupted.run(command)
    assert (refused.code, interrupted.changes_since(_interrupted())) == (4, [])
    for outcome in (refused, interrupted.run("status")):
        assert "it is shutting down" in outcome.text
    interrupted["w1"].boot()
    interrupted.ok(command)


def test_a_refusal_names_the_repair_that_resume_needs(interrupted):
    interrupted.lose("w2")
    assert interrupted.run("rotate ca --json").json["error"]["commands"][0] == ["node", "replace", "w2"]


def test_without_the_hosts_of_the_record_resume_does_not_say_that_all_is_finished(interrupted):
    interrupted.lose("cp1")
    assert interrupted.run("resume").code == 4


@pytest.mark.parametrize("arguments", [["reset"], ["reboot", "-y"], ["reboot", "--inventory=other.yml"]])
def test_a_record_that_was_edited_by_hand_is_not_run(interrupted, arguments):
    edited = record(interrupted)
    edited["operations"][0]["arguments"] = arguments
    interrupted["cp1"].sh(f"printf '%s' '{json.dumps(edited)}' >{RECORD.path}")
    assert interrupted.run("resume --yes --json").json["error"]["code"] == "record-invalid"


def test_a_damaged_record_admits_repairs_until_it_is_abandoned(small):
    small["cp1"].sh(f": >{RECORD.path}")
    small.ok("up")
    small.ok(" ".join(small.run("reboot --json").json["error"]["commands"][0]))
    assert record(small)["operations"] == []


@pytest.mark.parametrize(
    ("error", "code", "journal"),
    [
        (PreflightFailed("too late"), 7, ("failed", "too late")),
        (KeyError("a secret"), 70, ("failed", "kbootstrap ended with KeyError")),
        (KeyboardInterrupt(), 130, ("interrupted", "")),
    ],
)
def test_a_failure_is_recorded_until_a_run_ends_it(small, monkeypatch, error, code, journal):
    def fail(_run):
        raise error

    monkeypatch.setattr(Converge, "propose", lambda _, run: Proposal(run, [action("work", "fail", fail)]))
    outcome = small.run("up")
    assert (outcome.code, last_run(small)) == (code, journal)
    assert "nothing was changed" not in outcome.text
    assert outcome.text.count("resume") == 1
    assert [one["error"] for one in record(small)["operations"]] == [journal[1]]
    monkeypatch.setattr(Converge, "propose", lambda _, run: Proposal(run, ()))
    small.ok("resume")
    assert (record(small)["operations"], last_run(small)) == ([], ("ok", ""))


def test_data_is_lost_only_if_that_is_confirmed(small, monkeypatch):
    change = Change("delete it", Script("touch /lost"), "claim", losses=("the claim",), required=True)

    def propose(operation, run):
        return Proposal(
            run, [script_stage(Plan(operation.playbook_request.playbook, (Task("nodes", "w1", (change,)),)))]
        )

    monkeypatch.setattr(Converge, "propose", propose)
    assert [small.run(f"up --yes {flag}").code for flag in ("--dry-run", "")] == [5, 5]
    change = replace(change, required=False)
    assert [small.run(f"up --json {flag}").json["withheld"] for flag in ("--dry-run", "")] == [["the claim"]] * 2
    skipped = small.run("up --yes")
    assert (skipped.code, "is ready" in skipped.text) == (2, False)
    assert not small["w1"].disk.find("/lost")
    assert "is ready" in small.ok("up --allow-data-loss").text
    assert small["w1"].disk.find("/lost")


def test_a_drained_host_is_skipped_unless_the_run_is_about_it(small):
    small.ok("node drain w2")
    small.lose("w2")
    assert "is in maintenance and is skipped" in small.ok("plan").text
    [problem] = small.run("up --limit w2 --json").json["error"]["problems"]
    assert problem["commands"] == [["node", "resume", "w2"]]
    assert small.run("node resume w2").code == 4


def test_a_recovery_offers_a_rollback_only_if_a_quorum_has_its_former_data(sim):
    stopped = sim.copy()
    sim.lose("cp2", "cp3")
    sim.run("recover -y --without cp2 --without cp3", kill="unfence")
    for command in ("up", "restore --undo"):
        assert sim.run(f"{command} -y --json").json["error"]["commands"] == [["resume"]]
    for host in ("cp2", "cp3"):
        stopped[host].sh("systemctl stop etcd")
    stopped.run("recover -y", kill="unfence")
    assert "rolled back" in stopped.ok("resume --rollback -y").text


@pytest.mark.parametrize(
    ("command", "phase", "drained", "advised"),
    [
        ("certs renew --all --limit w1", "nodes", "w1", "node resume w1"),
        ("reboot", "control-plane", "cp1", "node resume cp1"),
        ("etcd defrag", "defrag", "cp1", "node resume cp1"),
        ("rotate encryption --yes", "apiservers", "cp1", "node resume cp1"),
        ("reboot --limit worker", "workers", "cp1", "resume"),
    ],
)
def test_status_ends_a_maintenance_first_only_if_the_operation_needs_the_host(sim, command, phase, drained, advised):
    sim.run(command, kill=phase)
    sim.ok(f"node drain {drained}")
    assert sim.run("status --json").json["problems"][0]["commands"][0] == advised.split()
    if advised != "resume":
        assert sim.run("resume --yes --json").json["error"]["commands"][0] == advised.split()
        sim.ok(advised)
    sim.ok("resume --yes")
