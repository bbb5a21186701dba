"""Scheduled rehearsals and drills: systemd timers on an operations host run them, and the results are recorded."""

import json
from pathlib import Path

import pytest

from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.drills.catalogue import DRILLS
from kbootstrap.lab.spec import standard
from kbootstrap.planning.artifacts import TEST_IMAGE
from tests.support.e2e.journey import DRILL_SETTINGS, IDENTITY, KEY
from tests.support.e2e.labs import DRILLS_SUBNET, PREFIX, TestbedFactory
from tests.support.e2e.operations import COMMAND, install_kbootstrap
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import lab_release
from tests.support.e2e.waiting import wait_until

HOST = "w2"
"""A host outside the cluster: otherwise a drill could disrupt the machine that must revert its fault."""
DRILL = "scheduler-kill"
REHEARSED = ("etcd", "etcdctl", "etcdutl", "kube-apiserver")
SECONDS = 300


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    settings = {
        **DRILL_SETTINGS,
        "backup": {"recipients": [str(KEY.to_public())], "schedule": "off"},
        "hosts": {HOST: None},
    }
    made = testbeds(standard(name=f"{PREFIX}timers", subnet=DRILLS_SUBNET), settings)
    (made.directory / IDENTITY).write_text(f"{KEY}\n")
    made.run("up").expect()
    install_kbootstrap(made, HOST, made.directory / IDENTITY, *artifacts())
    return made


def artifacts() -> list[Path]:
    """The cached artifacts that rehearsals and probes need."""
    release = lab_release()
    wanted = [*map(release.ref, REHEARSED), *release.images(TEST_IMAGE)]
    cache = default_cache()
    found = get_artifacts(wanted, SourceSettings(), cache)
    return [cache.root / "index.json", *(artifact.path for artifact in found.values())]


def there(testbed: Testbed, line: str, *, check: bool = True) -> str:
    """Run a command on the operations host and return its output."""
    return testbed.ssh(HOST, f"{COMMAND} {line} --inventory {testbed.inventory}", check=check, timeout=SECONDS)


def soon(testbed: Testbed) -> str:
    """Return a schedule that fires once, within the next minute. A second run would hide the first one's result."""
    return testbed.ssh(HOST, "date --date='+30 seconds' +'*-*-* *:%M:59'").strip()


def result(testbed: Testbed, unit: str) -> str:
    """Return the result of the service's last run; empty if it has not run yet."""
    shown = testbed.ssh(HOST, f"systemctl show --property=Result,ExecMainExitTimestampMonotonic --value {unit}.service")
    how, ended = shown.splitlines()
    return how if ended != "0" else ""


def fired(testbed: Testbed, unit: str) -> str:
    """Wait for the timer to run the service, and return the result."""
    took = wait_until(lambda: bool(result(testbed, unit)), seconds=SECONDS, what=f"{unit} has run")
    testbed.note(f"{unit} had run after {took:.0f} s: {result(testbed, unit)}")
    return result(testbed, unit)


def test_a_scheduled_rehearsal(testbed: Testbed) -> None:
    unit = f"kbootstrap-rehearse-{testbed.spec.name}"
    testbed.run("backup", "run").expect()
    order = f"backup rehearse --identity {testbed.directory / IDENTITY} --host cp1 --schedule"
    assert unit in there(testbed, f"{order} '{soon(testbed)}'")
    assert fired(testbed, unit) == "success", testbed.ssh(HOST, f"journalctl --unit {unit} --no-pager")
    assert "no rehearsals" in there(testbed, f"{order} off")
    assert testbed.ssh(HOST, "ls /etc/systemd/system/kbootstrap-rehearse-* 2>/dev/null || true") == ""
    listed = json.loads(testbed.run("backup", "list", "--json").expect().out)
    assert [backup["rehearsed"]["ok"] for backup in listed["backups"]] == [True], listed


def test_a_failed_rehearsal_is_reported(testbed: Testbed, tmp_path: Path) -> None:
    """Uses an invalid key."""
    unit = f"kbootstrap-rehearse-{testbed.spec.name}"
    testbed.ssh(
        HOST, "mkdir -p /root/keys && cat >/root/keys/none.txt && chmod 600 /root/keys/none.txt", stdin="nothing\n"
    )
    order = "backup rehearse --identity /root/keys/none.txt --host cp1 --schedule"
    there(testbed, f"{order} '{soon(testbed)}'")
    assert fired(testbed, unit) == "exit-code"
    there(testbed, f"{order} off")
    assert "failed" in testbed.ssh(HOST, "journalctl --no-pager --priority=err --output=cat")


def test_scheduled_drills(testbed: Testbed) -> None:
    unit = f"kbootstrap-drill-{testbed.spec.name}"
    others = [word for drill in DRILLS if drill.name != DRILL for word in ("--without", drill.name)]
    login = f"root@{testbed.spec.hosts[HOST].address}"
    when = (soon(testbed), "--metrics", "/root/drills.prom")
    assert unit in testbed.run("drill", "schedule", "--host", login, *when, *others).expect().out
    assert fired(testbed, unit) == "success", testbed.ssh(HOST, f"journalctl --unit {unit} --no-pager")
    testbed.run("drill", "schedule", "--host", login, "off").expect(0, "No drills are scheduled")
    assert f'drill="{DRILL}"' in testbed.ssh(HOST, "cat /root/drills.prom")
    assert DRILL in there(testbed, "drill history")
    assert DRILL in there(testbed, "status")
