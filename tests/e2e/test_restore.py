"""Restores on real hosts keep every write acknowledged before the backup, on the same hosts or on new ones."""

import json
import signal
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import IPv4Network
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.errors import Interrupted
from kbootstrap.lab.spec import standard
from tests.support.e2e.backups import require_as_before, write_after, write_before
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.testbed import SLOWDOWN, Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.76.0/24")


@dataclass(frozen=True, slots=True)
class Backed:
    """A cluster with a backup that is also in an object store; the private key is only on this machine."""

    testbed: Testbed
    store: ObjectStore
    identity: Path
    backup: str

    def restore(self, *options: str) -> list[str]:
        """Return the arguments of the restore command."""
        return ["restore", self.backup, "--identity", str(self.identity), "--yes", *options]


@pytest.fixture(scope="module")
def backed(testbeds: TestbedFactory, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backed]:
    directory = tmp_path_factory.mktemp("backups")
    key = pyrage.x25519.Identity.generate()
    identity = directory / "key.txt"
    identity.write_text(f"{key}\n")
    testbed = testbeds(standard(name=f"{PREFIX}restore", subnet=SUBNET, control_planes=3, workers=1))
    store = ObjectStore(directory / "store", str(SUBNET[1]))
    target = bucket_target(store, "backups", testbed.directory)
    testbed.write({"backup": {"recipients": [str(key.to_public())], "schedule": "off", "targets": {"offsite": target}}})
    store.start()
    testbed.run("up").expect()
    write_before(testbed)
    made: dict[str, str] = json.loads(testbed.run("backup", "run", "--json").expect().out.splitlines()[0])
    (name,) = made.values()
    yield Backed(testbed, store, identity, name)
    store.stop()


def newest_version(testbed: Testbed) -> str:
    """Return the resourceVersion from which an informer would watch after a full list."""
    return json.loads(testbed.kubectl("get --raw '/api/v1/namespaces/shop/configmaps?limit=1'"))["metadata"][
        "resourceVersion"
    ]


def require_watches(testbed: Testbed, since: str) -> None:
    """Assert that a watch from before the restore has expired, and that a new watch receives events."""
    path = "/api/v1/namespaces/shop/configmaps?watch=1&timeoutSeconds=8&resourceVersion"
    old = testbed.ssh(testbed.control_planes[0], f"kubectl get --raw '{path}={since}' 2>&1", check=False)
    assert "too old resource version" in old or "Expired" in old, old
    seen = testbed.ssh(
        testbed.control_planes[0],
        f"kubectl get --raw '{path}={newest_version(testbed)}' & sleep 2;"
        " kubectl --namespace=shop create configmap seen --from-literal=a=b >/dev/null; wait;"
        " kubectl --namespace=shop delete configmap seen >/dev/null",
    )
    assert '"name":"seen"' in seen, seen


def test_a_rehearsal_proves_it(backed: Backed) -> None:
    outcome = backed.testbed.run("backup", "rehearse", backed.backup, "--identity", str(backed.identity))
    outcome.expect(0, "proven")
    hosts = backed.testbed.on_all("ls /var/lib/kbootstrap/backups", backed.testbed.control_planes)
    assert any(f"{backed.backup}.rehearsed.json" in files for files in hosts.values())


def test_a_rehearsal_on_a_host(backed: Backed) -> None:
    """Uses the backup in the object store, and leaves nothing on the host."""
    testbed = backed.testbed
    words = ("--identity", str(backed.identity), "--from", "offsite", "--host", "w1")
    testbed.note(testbed.run("backup", "rehearse", *words).expect(0, "proven").timing)
    assert testbed.ssh("w1", "ls -d /var/lib/kbootstrap/rehearsal.* 2>/dev/null || true") == ""
    assert testbed.ssh("w1", "pgrep -f 'rehearsal[.]invalid|[n]ame=rehearsal' || true") == ""
    with testbed.start("backup", "rehearse", *words) as process:
        assert process.stdout
        for line in process.stdout:
            if " etcd " in line:
                break
        process.kill()
    wait_until(
        lambda: (
            testbed.ssh("w1", "ls -d /var/lib/kbootstrap/rehearsal.* 2>/dev/null; pgrep -x kube-apiserver || true")
            == ""
        ),
        seconds=30,
        what="the end of a killed rehearsal",
    )


def test_exported_keys(backed: Backed, tmp_path: Path) -> None:
    """The export is one owner-only file that the age key decrypts; no secret is printed."""
    directory = tmp_path / "stick"
    outcome = backed.testbed.run(
        "backup", "export-keys", "--output", str(directory), "--identity", str(backed.identity)
    )
    outcome.expect(0, "decrypts it", "SHA-256")
    assert "PRIVATE KEY" not in outcome.text
    (file,) = directory.glob("*.tar.age")
    assert file.stat().st_mode & 0o777 == 0o600
    names = subprocess.run(
        ["tar", "-t"],
        input=pyrage.decrypt(file.read_bytes(), [pyrage.x25519.Identity.from_str(backed.identity.read_text().strip())]),
        capture_output=True,
        check=True,
    ).stdout.decode()
    assert {"etc/kubernetes/pki/ca.key", "etc/kubernetes/encryption.yaml", "targets/offsite/secret_access_key"} <= set(
        names.split()
    )
    assert list(directory.glob("*-runbook.md"))


def test_an_unreachable_host_aborts_before_any_change(backed: Backed) -> None:
    testbed = backed.testbed
    away = next(host for host in testbed.control_planes if not backed.backup.endswith(host))  # has no copy of it
    others = [host for host in testbed.control_planes if host != away]
    with testbed.without_power(away):
        before = testbed.on_all("etcdctl endpoint status; systemctl is-active kube-apiserver", others)
        outcome = testbed.run(*backed.restore())
        assert outcome.code == 4, outcome.text
        assert away in outcome.text
        after = testbed.on_all("systemctl is-active kube-apiserver; ls /var/lib/etcd", others)
        assert all("active" in output and "before-" not in output for output in after.values()), (before, after)


def test_on_its_own_hosts(backed: Backed) -> None:
    testbed = backed.testbed
    write_after(testbed)
    watched = newest_version(testbed)
    outcome = testbed.run(*backed.restore("--no-verify")).expect(0, "revisions of etcd", "restored in")
    testbed.note(outcome.timing)
    require_as_before(testbed)
    require_watches(testbed, watched)
    kept = testbed.on_all("find /var/lib/etcd -path '*before-*/member/snap/db'", testbed.control_planes)
    assert all(kept.values())


def test_a_killed_restore_resumes(backed: Backed) -> None:
    testbed = backed.testbed
    write_after(testbed)
    with testbed.start(*backed.restore("--no-verify", "--json")) as process:
        assert process.stdout
        for line in process.stdout:
            if '"aside"' in line and "PhaseFinished" in line:
                break
        process.kill()
    testbed.run(*backed.restore("--no-verify")).expect(0, "Resuming the restore", "restored in")
    require_as_before(testbed)


def test_a_second_ctrl_c_ends_a_restore_at_once(backed: Backed, tmp_path: Path) -> None:
    """Nobody reads the output meanwhile. The lock, the decrypted backup and the temporary etcd end with the command."""
    testbed = backed.testbed
    write_after(testbed)
    watched = replace(testbed, environment={**testbed.environment, "TMPDIR": str(tmp_path)})
    with watched.start(*backed.restore("--no-verify", "--json")) as process:
        assert process.stdout
        assert process.stderr
        try:
            on_a_host = '"PhaseStarted", "phase": "etcd", "host": "cp'  # the temporary etcd has a phase of that name
            assert any(on_a_host in line for line in process.stdout), process.stderr.read()
            assert [*tmp_path.glob("kbootstrap-*")]
            process.send_signal(signal.SIGINT)
            time.sleep(0.05)  # the kernel merges signals that are pending
            process.send_signal(signal.SIGINT)
            code = process.wait(10 * SLOWDOWN)
        finally:
            process.kill()
        out, err = process.stdout.read(), process.stderr.read()
    assert code == Interrupted.exit_code, out + err
    assert json.loads(out.splitlines()[-1])["error"]["commands"] == [["resume"], ["restore", "--undo"]]
    wait_until(lambda: not [*tmp_path.glob("kbootstrap-*")], seconds=10, what="the removal of the decrypted backup")
    testbed.run("resume", "--yes").expect(0, "Resuming the restore", "restored in")
    require_as_before(testbed)


def test_without_a_host_that_is_lost(backed: Backed) -> None:
    testbed = backed.testbed
    lost = next(host for host in reversed(testbed.control_planes) if not backed.backup.endswith(host))
    write_after(testbed)
    testbed.lab.power_off(lost)
    outcome = testbed.run(*backed.restore("--without", lost), timeout=900)
    testbed.note(outcome.timing)
    outcome.expect(0, f"Abandoned: {lost}", "restored in")
    require_as_before(testbed, lost)


def test_after_the_loss_of_all_hosts(backed: Backed) -> None:
    """Restores onto new hosts, using only the object store and the key."""
    testbed, settings = backed.testbed, backed.testbed.inventory.read_text()
    backed.store.stop()
    testbed.lab.down()
    testbed.boot()
    testbed.inventory.write_text(settings)
    backed.store.start()
    outcome = testbed.run(*backed.restore("--from", "offsite"), timeout=900)
    testbed.note(outcome.timing)
    outcome.expect(0, f"{backed.backup} from offsite", "restored in")
    require_as_before(testbed)
    assert testbed.plan() == {}
