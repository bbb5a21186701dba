"""`rotate` on real hosts: no request fails, and stolen credentials stop working, also if it is killed repeatedly."""

import json
import os
import random
import time

import pytest

from tests.support.e2e.journey import IDENTITY
from tests.support.e2e.rotating import PKI, SECONDS, deploy, require_worthless, steal, without_failed_requests
from tests.support.e2e.testbed import CHANGES, Testbed

SEED = (
    os.environ.get("SEED")
    or os.environ.get("E2E_SEED")
    or str(443796 if os.environ.get("CI") else random.randrange(10**6))
)
UNHEALTHY, REFUSED = 7, 5


@pytest.fixture(scope="module")
def testbed(keys_journey: Testbed) -> Testbed:
    deploy(keys_journey)
    return keys_journey


@pytest.mark.variant("rotation")
def test_all_keys_are_replaced_and_an_older_backup_is_restored(testbed: Testbed) -> None:
    testbed.change({"hosts": {"w1": {"labels": {"disk": "fast"}}}})
    stolen = steal(testbed)
    testbed.run("rotate", "all", "--dry-run").expect(
        CHANGES, "Secret rotating/scraper", "pending changes", "CN=etcd-ca"
    )
    testbed.run("rotate", "all").expect(130, "Type the cluster's name")
    testbed.run("up").expect()

    with without_failed_requests(testbed):
        done = testbed.run("rotate", "all", "--yes", timeout=SECONDS).expect(
            0, "no longer accepted", "after the rotation is in backup"
        )
    testbed.note(done.timing)
    require_worthless(testbed, stolen)
    testbed.require_converged()
    testbed.run("status").expect()
    testbed.run("certs", "check").expect()
    testbed.run("verify", "--hosts-only").expect()
    runs = json.loads(testbed.run("history", "--json").out)["runs"]
    assert [run["outcome"] for run in runs if run["command"] == "rotate all"][-1:] == ["ok"]

    before = done.text.partition("before the rotation is in backup ")[2].split()[0]
    restored = testbed.run("restore", before, "--identity", IDENTITY, "--yes", timeout=SECONDS)
    restored.expect(0, "stay in use", "rotate service-account", "rotate encryption")
    assert set(stolen.responses().values()) <= {401, "no connection"}
    for key in ("service-account", "encryption"):
        testbed.run("rotate", key, "--yes", timeout=SECONDS).expect()
    require_worthless(testbed, stolen)
    steal(testbed)  # requires that every kind of credential works again, also the restored token Secret


def kill_rotation(testbed: Testbed, stage: int, restarts: int, seconds: float) -> None:
    """Run `rotate all`, and kill it some restarts and seconds after it has reached a stage."""
    with testbed.start("rotate", "all", "--yes", "--json") as process:
        assert process.stdout
        assert process.stderr
        reached, lines = False, []
        for line in process.stdout:
            lines.append(line)
            reached = reached or any(f"stage {number} of 3" in line for number in range(stage, 4))
            restarts -= reached and '"title": "restart ' in line
            if reached and restarts <= 0:
                time.sleep(seconds)
                process.kill()
                testbed.note(f"killed {seconds:.1f} s after {line.strip()}")
                return
        raise AssertionError(f"ended before it was killed:\n{''.join(lines[-8:])}{process.stderr.read()}")


@pytest.mark.variant("rotation")
def test_a_rotation_is_killed_in_each_stage(testbed: Testbed) -> None:
    for namespace in ("default", "local-path-storage", "rotating"):  # or they may predate the last rotation
        kubectl = f"kubectl --namespace={namespace}"
        testbed.ssh("cp1", f"{kubectl} delete pods --all && {kubectl} rollout status deployment", timeout=180)
    chance, stolen = random.Random(SEED), steal(testbed)
    testbed.note(f"seed {SEED}")

    def kill(stage: int, times: int) -> None:
        for _ in range(1 if os.environ.get("SEED") else times):
            kill_rotation(testbed, stage, chance.randrange(7), chance.uniform(0, 8))

    with without_failed_requests(testbed):
        kill(1, 3)
        testbed.run("status").expect(UNHEALTHY, "`rotate all`", "`kbootstrap resume` continues it")
        testbed.run("rotate", "ca", "--yes").expect(
            REFUSED, "`rotate all` has not finished", "`kbootstrap resume` continues it"
        )
        kill(2, 4)
        testbed.run("up", timeout=SECONDS).expect(0, "is unfinished")
        paused = testbed.run("rotate", "all", "--pause", "--yes", timeout=SECONDS)
        paused.expect(0, "Paused", "Secret rotating/legacy", "kubeconfigs")
        assert set(stolen.responses().values()) == {200}
        testbed.run("status").expect(UNHEALTHY, "is paused")
        kill(3, 3)
        testbed.run("rotate", "all", "--yes", timeout=SECONDS).expect(0, "Resumes the rotation", "no longer accepted")
    require_worthless(testbed, stolen)
    testbed.require_converged()
    testbed.run("status").expect()
    assert "PRIVATE" not in testbed.ssh("cp1", f"cat {PKI}/rotation.json")
