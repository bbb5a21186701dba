"""The exit code of a restore tells whether the workloads are back."""

import pytest

from tests.support.simulated.clusters import running, secrets
from tests.support.simulated.outcomes import RESTORE, SMALL


def break_pods(sim):
    for host in SMALL:
        sim[host].breaks_pods = True
    sim.world.settle(force=True)


def test_a_workload_that_was_ready_in_the_backup_must_become_ready():
    break_pods(sim := running(SMALL))
    outcome = sim.run(RESTORE)
    assert (outcome.code, secrets(sim)) == (7, {"saved"})
    assert all(part in outcome.text for part in ("The data is restored, but 1 workload", "Deployment shop/web"))
    assert sim.run("status --json").json["unfinished"] == []


@pytest.mark.parametrize("kill", [None, "dns"])
def test_one_that_was_not_ready_fails_neither_the_restore_nor_its_resumption(kill):
    break_pods(sim := running(SMALL))
    sim.ok("backup run")
    if kill:
        sim.run(RESTORE, kill=kill)
    event = sim.ok(f"{'resume -y' if kill else RESTORE} --json").json
    assert [(one["ready"], one["was_ready"]) for one in event["workloads"] if one["name"] == "web"] == [(0, False)]


def test_without_the_objects_of_the_backup_every_workload_counts():
    break_pods(sim := running(SMALL))
    assert sim.run(f"{RESTORE} --skip-validation").code == 7
