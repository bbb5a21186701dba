"""The recorder of etcd's changes and their replay, with the real etcd, etcdctl, age and rclone."""

import base64
import getpass
import json
import os
import random
import shutil
import signal
import subprocess
import time
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pyrage
import pytest

from kbootstrap.agent.storage.signatures import UNSIGNED
from kbootstrap.backups.archives import archive
from kbootstrap.backups.archives.errors import BackupUnusable, Unproven
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.opening import open_backup
from kbootstrap.backups.serving.replay import read_keys, require_same_keys
from kbootstrap.backups.serving.scratch import free_ports
from kbootstrap.backups.serving.serve import scratch_etcd
from kbootstrap.events import ignore
from kbootstrap.facts.installed.changes import HostChanges, parse_segment
from kbootstrap.kube.etcd import EtcdClient
from kbootstrap.pki.backup_signing import new_signing_key, successor_of
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.files import pki_files
from tests.support.backup_world import World, make_world, target, trusting_cluster
from tests.support.contracts.cached import program
from tests.support.e2e.waiting import wait_until
from tests.support.forgery import forge_segment

pytestmark = pytest.mark.long

CLUSTER = trusting_cluster(())
PKI = create_pki("demo", datetime.now(UTC), 1)
KEY = pyrage.x25519.Identity.generate()
SYSTEMCTL = '#!/bin/sh\n"$WORLD/etcd-backup" run unattended >>"$WORLD/runs" 2>&1 &\n'
wait = partial(wait_until, seconds=40)


@dataclass
class Recording:
    """An etcd, and the backup script's recorder on it, with one-second segments and a directory as the target."""

    world: World
    port: int
    peer_port: int
    etcd: subprocess.Popen | None = None
    recorder: subprocess.Popen | None = None
    signers: tuple = ()

    @property
    def target(self) -> Path:
        return self.world.root / "target/demo"

    def start_etcd(self):
        client, peer = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{self.peer_port}"
        flags = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
        flags += [f"--data-dir={self.world.root}/data", "--unsafe-no-fsync", "--log-level=fatal"]
        self.etcd = subprocess.Popen([program("etcd"), *flags, "--heartbeat-interval=20", "--election-timeout=200"])
        self.etcdctl("--dial-timeout=20s", "--command-timeout=20s", "put", "/registry/namespaces/kube-system", "x")

    def stop_etcd(self):
        self.etcd.kill()
        self.etcd.wait()

    def start(self):
        self.recorder = self.world.start("record-changes")

    def stop(self):
        if self.recorder.returncode is not None:
            return
        with suppress(ProcessLookupError):
            os.killpg(self.recorder.pid, signal.SIGKILL)
        assert "Traceback" not in self.recorder.communicate()[1]

    def restart(self, **settings):
        self.stop()
        self.world = self.world.configure(**settings)
        self.start()

    def etcdctl(self, *arguments, stdin=None):
        command = [program("etcdctl"), f"--endpoints=127.0.0.1:{self.port}", *arguments, "--write-out=json"]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, check=True).stdout

    @property
    def client(self):
        return EtcdClient(lambda arguments, _: self.etcdctl(*arguments), 60)

    def put(self, key, value="x", *options):
        return json.loads(self.etcdctl("put", key, *options, stdin=value))["header"]["revision"]

    def segments(self):
        return sorted(
            filter(None, (parse_segment(f.name) for f in self.target.glob("changes/**/*.age"))), key=lambda s: s.name
        )

    def snapshots(self):
        return [json.loads(file.read_text()) for file in sorted(self.target.glob("*Z-cp?.json"))]

    def settle(self):
        """Write until the target has a snapshot of the current chain, and changes that are newer than it."""

        def is_restorable():
            now = self.put("/tick")
            state = self.state()
            if not (self.segments() and self.snapshots() and state and state.waiting is None):
                return False
            last, snapshot = self.segments()[-1], self.snapshots()[-1]
            is_later = last.until.timestamp() > datetime.fromisoformat(snapshot["made"]).timestamp() + 1
            return is_later and snapshot["revision"] < last.last <= now and last.last >= first

        first = self.put("/tick")
        wait(is_restorable, what="a snapshot and later changes at the target")

    def state(self):
        return HostChanges(Path()).value(self.world.run("show-changes")[1].encode()).recorder

    def sign_with(self, key):
        (self.world.root / "signing.key").write_bytes(key.content)
        self.signers = key.trusted
        self.restart(signing_key=f"{self.world.root}/signing.key")
        wait(lambda: any(key.signer in str(one) for one in self.snapshots()), what="a signed snapshot")
        self.settle()

    def open(self, to=None):
        selection = BackupSelection(
            self.world.root / "key", origin=str(self.target), to=f"rev:{to}" if isinstance(to, int) else to
        )
        return open_backup(trusting_cluster(self.signers), selection, ignore)

    @contextmanager
    def replayed(self, to=None):
        with self.open(to) as backup, scratch_etcd(CLUSTER, backup, ignore) as etcd:
            yield backup, etcd.member.client


def recording_host(tmp_path, port, **settings):
    tmp_path.mkdir(exist_ok=True)
    world, key = make_world(tmp_path), KEY
    for name in ("age", "rclone", "etcdctl", "etcdutl"):
        (tmp_path / "bin" / name).unlink()
        if name.startswith("etcd"):
            (tmp_path / "bin" / name).symlink_to(program(name))
        elif shutil.which(name) is None:
            pytest.skip(f"{name} is not installed")
    (tmp_path / "bin/systemctl").write_text(SYSTEMCTL)
    (tmp_path / "bin/systemctl").chmod(0o755)
    keys = {tmp_path / "root" / file.path.relative_to("/"): file.content for file in pki_files(PKI)}
    for path, content in keys.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    (tmp_path / "key").write_text(f"{key}\n")
    (tmp_path / "recipients").write_text(f"{key.to_public()}\n")
    (tmp_path / "rclone.conf").write_text("[offsite]\ntype = local\n")
    script = world.program._replace(
        keys=tuple(str(path)[1:] for path in keys),
        members={"cp1": f"127.0.0.1:{port}"},
        targets={"offsite": target(tmp_path, f"offsite:{tmp_path}/target/demo")},
        round_seconds=1,
        record_spare=1,
    )
    environment = {**world.environment, "ETCDCTL_ENDPOINTS": f"127.0.0.1:{port}"}
    return World(tmp_path, script._replace(**settings), environment).write()


@pytest.fixture(autouse=True)
def _keys_at_their_usual_paths(monkeypatch):
    """A host here has its keys below a temporary directory, and archives them by those paths."""
    read = archive.read_members
    monkeypatch.setattr(
        archive, "read_members", lambda tar: {name.rpartition("/root/")[2]: data for name, data in read(tar).items()}
    )


@pytest.fixture
def recording(tmp_path):
    port, peer_port = free_ports(2)
    found = Recording(recording_host(tmp_path, port), port, peer_port)
    found.start_etcd()
    found.start()
    try:
        found.settle()
        yield found
    finally:
        found.stop()
        found.stop_etcd()


def test_any_moment_equals_etcd_at_that_moment(recording):
    """With leases that expire, a value near etcd's limit, a killed recorder, a restarted etcd and a later snapshot."""
    chance, moments = random.Random(39), {}
    lease = json.loads(recording.etcdctl("lease", "grant", "600"))["ID"]
    short = json.loads(recording.etcdctl("lease", "grant", "2"))["ID"]
    for number in range(30):
        key = f"/registry/things/{chance.randrange(8)}"
        match number:
            case 3 | 4:
                recording.put(f"/leased/{number}", "x", f"--lease={(lease, short)[number - 3]:x}")
            case 8:
                recording.put("/large", base64.b64encode(chance.randbytes(1_000_000)).decode())
            case 10:
                recording.stop()
            case 13:
                recording.start()
            case 18:
                recording.stop_etcd()
                recording.start_etcd()
            case 22:
                recording.world.made()
            case _ if chance.random() < 0.3:
                recording.etcdctl("del", key[:-1], "--prefix")
        moments[number] = recording.put(key, str(number))
    recording.settle()
    before = recording.put("/timed", "before")
    time.sleep(1)
    moment = datetime.now(UTC).isoformat()
    recording.put("/timed", "after")
    recording.settle()
    for to, revision in [*((moments[number],) * 2 for number in (4, 12, 29)), (moment, before)]:
        with recording.replayed(to) as (backup, client):
            assert backup.revision == revision
            require_same_keys(client, recording.client, revision)
    with recording.replayed() as (backup, client):
        assert client.query("get", "/leased/3")["kvs"][0]["lease"] == lease
        with pytest.raises(Unproven, match=r"differ from the cluster .* first in /t"):
            require_same_keys(client, recording.client, before)
    assert recording.state().gap == ""


def test_gaps_are_reported_and_closed_and_damage_is_named(recording):
    recording.put("/saved")
    recording.settle()
    recording.stop()
    with pytest.raises(BackupUnusable) as early, recording.open(datetime.now(UTC).isoformat()):
        pass
    assert "wait for the next save" in early.value.hint, early.value.output
    lost = recording.put("/in/the/gap")
    recording.etcdctl("compact", str(recording.put("/tick")))
    recording.start()
    wait(lambda: "compacted" in recording.state().gap, what="the gap is reported")
    wait(lambda: recording.snapshots()[-1]["revision"] > lost, what="a new snapshot")
    recording.settle()
    with pytest.raises(BackupUnusable, match=f"cannot restore revision {lost}") as caught, recording.open(lost):
        pass
    assert f"(revisions {lost} to " in caught.value.output or "are missing" in caught.value.output
    with recording.replayed() as (_, client):
        assert "/in/the/gap" in dict(read_keys(client))

    # Another history with the same cluster ID, and already more revisions: only the anchor tells.
    recording.stop()
    recording.stop_etcd()
    shutil.rmtree(recording.world.root / "data")
    recording.start_etcd()
    position = int((recording.world.directory / "changes/.state/position").read_text().split()[1])
    while recording.put("/other/history") <= position:
        pass
    count = len(recording.snapshots())
    recording.start()
    wait(lambda: "differs from the recorded one" in recording.state().gap, what="the new history is noticed")
    wait(lambda: len(recording.snapshots()) > count, what="a new snapshot")
    recording.settle()
    with recording.replayed() as (backup, client):
        require_same_keys(client, recording.client, backup.revision)

    good = recording.segments()[-1]
    recording.settle()
    recording.settle()
    recording.stop()
    piece, last = next(one for one in recording.segments() if one.since == good.until), recording.segments()[-1]
    file = recording.target / "changes" / piece.path
    file.write_bytes(file.read_bytes()[:-1])
    code, out, _ = recording.world.run("verify", "all")
    assert (code, f"damaged offsite changes/{piece.path}" in out, "ok local changes" in out) == (1, True, True)
    assert not (recording.world.directory / "changes/.state/based.offsite").exists(), "a new snapshot is due"
    for fault in (f"{piece.name} is corrupt", f"(revisions {piece.after + 1} to {piece.last}) are missing"):
        with pytest.raises(BackupUnusable) as caught, recording.open(last.last):
            pass
        assert fault in caught.value.output
        with recording.open(caught.value.hint.rpartition("--to ")[2]) as backup:
            assert backup.revision == good.last
        file.unlink(missing_ok=True)


@pytest.mark.parametrize("with_script", ["", "cp1", "cp2"])
def test_a_second_host_uploads_only_after_the_first_is_lost(recording, tmp_path, make_server, with_script):
    """It reaches the target by SFTP. During an `up`, one of them may still run the script of the last release."""
    server, members = make_server(Subsystem="sftp internal-sftp"), recording.world.program.members
    settings = {"members": {**members, "cp2": members["cp1"]}, "targets": recording.world.program.targets}
    world = recording_host(tmp_path / "second", recording.port, host="cp2", standby_seconds=12, **settings)
    login = f"host = 127.0.0.1\nport = {server.port}\nuser = {getpass.getuser()}\nkey_file = {server.user_key}\n"
    (world.root / "rclone.conf").write_text(f"[offsite]\ntype = sftp\ndisable_hashcheck = true\n{login}")
    second, base = Recording(world, recording.port, 0), recording.snapshots()[0]["id"]
    if with_script:
        recording.stop()
        (world if with_script == "cp2" else recording.world).write_release("cd076333")
        recording.start()
    second.start()
    try:
        wait(lambda: recording.put("/tick") and len(list(world.directory.glob("changes/*.age"))) > 5, what="segments")
        recording.settle()
        assert {one.host for one in recording.segments()} == {"cp1"}
        recording.stop()
        revision = recording.put("/after/the/loss")
        wait(lambda: max(one.last for one in recording.segments()) >= revision, what="cp2 takes over")
    finally:
        second.stop()
    for file in recording.target.glob("demo-*"):
        if not file.name.startswith(base):
            file.unlink()
    with recording.replayed() as (_, client):
        require_same_keys(client, recording.client, revision)


def test_many_changes_and_new_recipients_bring_a_snapshot_and_the_size_is_limited(recording):
    changes, key = recording.world.directory / "changes", pyrage.x25519.Identity.generate()
    recording.restart(replay_bytes=200_000, replay_ratio=0, changes_bytes=250_000)
    (recording.world.root / "recipients").write_text(f"{key.to_public()}\n")
    (recording.world.root / "key").write_text(f"{key}\n")
    wait(lambda: recording.snapshots()[-1]["recipients"] == [str(key.to_public())], what="a snapshot for the new key")
    for _ in range(2):
        recording.settle()
        revision = recording.put("/large", base64.b64encode(os.urandom(150_000)).decode())
        wait(lambda at=revision: recording.snapshots()[-1]["revision"] >= at, what="a snapshot after many changes")
    recording.settle()
    assert 150_000 < sum(file.stat().st_size for file in changes.glob("*.age")) < 250_000
    with recording.open() as backup:
        assert backup.revision > backup.archive.manifest.revision >= revision


def test_a_target_without_room_for_a_snapshot_gets_the_same_one_later(recording):
    world, rclone = recording.world, recording.world.root / "bin/rclone"
    rclone.write_text(f'#!/bin/sh\necho "$*" >>"$WORLD/calls"; ulimit -f 32; exec {shutil.which("rclone")} "$@"\n')
    rclone.chmod(0o755)
    recording.restart(retry_seconds=0)
    assert "file too large" in world.run("run")[2]
    backups, last = world.backups(), world.directory / "last.json"

    def uploads():
        if (result := world.last())["seconds"]:  # skip the pause, which is ten times as long
            last.write_text(json.dumps(result | {"seconds": 0}))
        return (world.root / "calls").read_text().count("copyto")

    wait(lambda: recording.put("/tick") and uploads() >= 4, what="three more uploads")
    assert recording.state().waiting is not None
    rclone.unlink()
    wait(lambda: uploads() and world.last()["ok"], what="the upload succeeds")
    recording.settle()
    assert world.backups() == world.backups(recording.target) == backups


@pytest.mark.parametrize(("fault", "error"), [("exec sleep 60", "it timed out"), ("echo away >&2; exit 1", "away")])
def test_nothing_is_lost_while_a_target_hangs_or_is_away(recording, fault, error):
    world, rclone = recording.world, recording.world.root / "bin/rclone"
    rclone.write_text(f"#!/bin/sh\n{fault}\n")
    rclone.chmod(0o755)
    recording.restart(targets={"offsite": world.program.targets["offsite"] | {"timeout": 4}})
    backups, revision = world.backups(), recording.put("/meanwhile")
    wait(lambda: error in recording.state().errors.get("offsite", ""), what="the cause is reported")
    rclone.unlink()
    recording.settle()
    assert world.backups() == backups
    with recording.replayed(revision) as (_, client):
        require_same_keys(client, recording.client, revision)


@pytest.mark.parametrize("is_away", [True, False], ids=["after an outage", "within an hour"])
def test_a_target_that_has_lost_its_files_gets_a_snapshot(recording, is_away):
    world, rclone = recording.world, recording.world.root / "bin/rclone"
    wait((world.directory / "last.json").exists, what="the first backup has ended")
    if is_away:
        rclone.write_text("#!/bin/sh\necho away >&2; exit 1\n")
        rclone.chmod(0o755)
        wait(lambda: recording.put("/tick") and recording.state().errors, what="the outage is noticed")
    recording.stop()
    shutil.rmtree(recording.target)
    rclone.unlink(missing_ok=True)
    recording.start()
    if not is_away:
        wait(lambda: recording.put("/tick") and len(recording.segments()) > 2, what="changes arrive")
        assert recording.snapshots() == []
        (world.directory / "changes/.state/listed.offsite").write_text(f"{int(time.time()) - 3601}\n")
    recording.settle()
    with recording.replayed() as (backup, client):
        require_same_keys(client, recording.client, backup.revision)


@pytest.mark.parametrize("release", ["30a5bd41", "cd076333"])
def test_the_chains_of_a_release_restore_and_are_continued(recording, tmp_path, release):
    recording.stop()
    for directory in (recording.target, recording.world.directory):
        shutil.rmtree(directory)
    recording.world.write_release(release)
    (tmp_path / "bin/systemctl").write_text(SYSTEMCTL.replace(" unattended", ""))
    recording.start()
    recording.settle()
    old = recording.put("/old")
    recording.settle()
    count = len(recording.snapshots())  # on a busy machine, the release's script takes more than one
    recording.restart(keep={"last": 1})
    between = recording.put("/between")
    wait(lambda: "basis" in recording.snapshots()[-1], what="a snapshot in the new format")
    recording.settle()
    assert (recording.state().gap, len(recording.snapshots())) == ("", count if release == "cd076333" else count + 1)
    for revision in (old, between):
        with recording.replayed(revision) as (_, client):
            require_same_keys(client, recording.client, revision)


def test_signed_changes_restore_across_a_rotation_and_a_rewritten_one_is_refused(recording):
    first, revisions = new_signing_key([UNSIGNED]), [recording.put("/unsigned")]
    recording.settle()
    for key in (first, successor_of(first)):
        recording.sign_with(key)
        revisions.append(recording.put("/signed", key.signer))
        recording.settle()
    recording.stop()
    recording.signers = first.trusted
    for revision in revisions:
        with recording.replayed(revision) as (_, client):
            require_same_keys(client, recording.client, revision)
    segment = next(one for one in recording.segments() if one.after < revisions[-1] <= one.last)
    file = recording.target / "changes" / segment.path
    plain = pyrage.decrypt(file.read_bytes(), [KEY])
    assert subprocess.run(["gunzip"], input=plain, capture_output=True, check=True).stdout.endswith(b"}\n")
    for tag in (b"", plain[plain.rindex(b"\x1f\x8b\x08\x10") :]):
        file = forge_segment(file, KEY.to_public(), tag)
        with pytest.raises(BackupUnusable) as refusal, recording.open(revisions[-1]):
            pass
        assert f"{file.name} was not written by the cluster's hosts" in refusal.value.output
        assert "the last good moment" in refusal.value.hint
