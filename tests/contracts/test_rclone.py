"""rclone and backup targets: how it reports a missing bucket, and how it verifies an SFTP server."""

import getpass
import os
import shlex
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from kbootstrap.backups.archives.targets import TargetDirectory, target_sources
from kbootstrap.backups.listing import list_from_here
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.installed.backups import BackupListing
from kbootstrap.facts.installed.changes import RecordedChanges
from kbootstrap.health.status.backups import summarize
from kbootstrap.hosts.identity import ClusterIdentity
from kbootstrap.operations.backup.operations import _prune_append_only
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from tests.support.backup_history import OTHER, OWN, History
from tests.support.contracts.backups import RECIPIENT, backed_up
from tests.support.forks import fork
from tests.support.golden.contexts import cluster
from tests.support.ssh.server import Server

pytestmark = pytest.mark.skipif(shutil.which("rclone") is None, reason="rclone is not installed")


@pytest.fixture
def store() -> Iterator[str]:
    """An object store's address; it has the empty bucket `backups` and no other."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            there = self.path.strip("/").partition("?")[0].partition("/")[0] == "backups"
            found, missing = "<ListBucketResult/>", "<Error><Code>NoSuchBucket</Code></Error>"
            self.send_response(200 if there else 404)
            self.end_headers()
            self.wfile.write((found if there else missing).encode())

        def do_HEAD(self) -> None:
            self.send_error(404)

        def log_message(self, format: str, *args: object) -> None: ...

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


@pytest.mark.parametrize(("bucket", "code"), [("backups", 0), ("deleted", 1)])
def test_a_missing_bucket_is_not_treated_as_empty(
    bucket: str, code: int, store: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)
    options = {"provider": "Other", "endpoint": store, "access_key_id": "robot"}
    secrets = {"secret_access_key": {"file": "/secret"}}
    world = backed_up(tmp_path, {"type": "s3", "path": f"{bucket}/prod", "options": options, "secrets": secrets})
    result, _, errors = world.run("verify", "all")
    assert (result, "its bucket is gone" in errors) == (code, code == 1), errors
    here = TargetDirectory("vault", f"vault:{bucket}/prod/demo", tmp_path / "rclone.conf")
    if code == 0:
        assert list(here.names()) == []
    else:
        with pytest.raises(CommandFailed, match="its bucket does not exist"):
            here.names()


def test_an_sftp_server_keeps_its_host_key(make_server: Callable[..., Server], tmp_path: Path) -> None:
    server = make_server(Subsystem="sftp internal-sftp")
    options = {"host": "127.0.0.1", "port": str(server.port), "user": getpass.getuser()}
    options["key_file"] = str(server.user_key)
    (tmp_path / "host").mkdir()
    world = backed_up(tmp_path / "host", {"type": "sftp", "path": str(tmp_path), "options": options})
    assert world.run("refresh")[0] == 0
    assert world.run("refresh")[0] == 0
    server.stop()
    server.make_host_key()
    server.start()
    code, _, errors = world.run("refresh")
    assert code == 1
    assert "vault cannot be read: the server's host key does not match those in" in errors


def test_this_machine_checks_the_host_key_too(
    make_server: Callable[..., Server], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    server = make_server(Subsystem="sftp internal-sftp")
    options = {"host": "127.0.0.1", "port": str(server.port), "user": getpass.getuser(), "pin_host_key": "true"}
    target = {"type": "sftp", "path": str(tmp_path), "options": {**options, "key_file": str(server.user_key)}}
    of, notes = cluster((), {"backup": {"recipients": [RECIPIENT], "targets": {"vault": target}}}), []
    with target_sources(of, notes.append) as (vault,):
        assert list(vault.names()) == []
    server.stop()
    server.make_host_key()
    server.start()
    with target_sources(of, notes.append) as (vault,), pytest.raises(CommandFailed) as caught:
        vault.names()
    assert f"host key is not in {tmp_path}/state" in (caught.value.hint or "")
    assert len(notes) == 1, "of the first contact"


def test_images_are_backed_up_and_restored(tmp_path: Path) -> None:
    """Host-local files are excluded: uploads in progress, and Syncthing's marker files."""
    storage, there = tmp_path / "images", tmp_path / "disk/demo/images"
    for name in ("docker/blobs/aa/data", "docker/shop/_uploads/1/data", ".stfolder/mark"):
        (storage / name).parent.mkdir(parents=True)
        (storage / name).write_text("before")
    world = backed_up(tmp_path, {"type": "local", "path": str(tmp_path / "disk")})
    world = world.configure(images=str(storage))
    world.made()
    assert [path.relative_to(there) for path in there.rglob("*") if path.is_file()] == [Path("docker/blobs/aa/data")]

    shutil.rmtree(storage / "docker/blobs")
    newer = storage / "docker/tag"
    newer.write_text("newer")
    assert world.run("fetch-images", "vault")[0] == 0
    assert (storage / "docker/blobs/aa/data").read_text() == "before"
    assert newer.read_text() == "newer"


def test_a_fork_has_its_own_directory_and_its_parent_s_earlier_images(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage, top = tmp_path / "images", tmp_path / "disk/demo"
    storage.mkdir()
    original = backed_up(tmp_path, {"type": "local", "path": str(tmp_path / "disk")}).configure(images=str(storage))
    began = datetime.now(UTC) - timedelta(hours=1)
    for name, hours in (("shared", -1), ("original", 0.5)):
        (storage / name).touch()
        os.utime(storage / name, (began.timestamp() + hours * 3600,) * 2)
    newest = original.made()
    assert original.run("show-others", "vault")[:2] == (0, "")
    (top / "volumes/pvc-a.0123456789ab").mkdir(parents=True)
    (top / "volumes/pvc-a.0123456789ab/config").write_text("original")
    before = {file: file.stat().st_size for file in top.rglob("*") if file.is_file()}

    record, target = fork(began=began), original.program.targets["vault"]
    targets = {"vault": {**target, "path": f"{target['path']}/forks/{record.id}"}}
    copy = original.configure(forks=[record.model_dump(mode="json")], targets=targets)
    shutil.rmtree(storage)
    storage.mkdir()
    (storage / "copy").touch()
    assert copy.made().endswith(f"-fork-{record.id}")
    (storage / "copy").unlink()
    assert copy.run("fetch-images", "vault")[0] == 0
    assert sorted(file.name for file in storage.iterdir()) == ["copy", "shared"]
    (top / f"volumes/{record.id}").mkdir()
    (top / f"volumes/{record.id}/index").write_text("copy")
    assert copy.run("show-others", "vault")[1].split() == [f",{sum(before.values())},{newest}"]

    alias = {"type": "alias", "path": "disk", "options": {"remote": str(tmp_path)}}
    of = replace(cluster((), {"backup": {"recipients": [RECIPIENT], "targets": {"vault": alias}}}), forks=(record,))
    [parent] = list_from_here(of, BackupListing(forks=(record,)), RecordedChanges(), print)[2]
    assert (parent.fork, parent.is_ancestor, parent.bytes, parent.newest) == ("", True, sum(before.values()), newest)
    assert parent.deletion == ""
    monkeypatch.setattr("kbootstrap.backups.listing._QUIET", timedelta(0))
    [parent] = list_from_here(of, BackupListing(forks=(record,)), RecordedChanges(), print)[2]
    own = {file for file in top.rglob("*") if file.is_file()} - before.keys()
    subprocess.run(shlex.split(parent.deletion.replace("vault:", f"{tmp_path}/")), check=True)
    assert {file for file in top.rglob("*") if file.is_file()} == own


def test_this_machine_prunes_only_its_own_line(tmp_path: Path) -> None:
    record, top = fork(), tmp_path / "prod/demo"
    for directory, suffix in ((top, ""), (top / "forks" / record.id, f"-fork-{record.id}")):
        history = History(directory)
        for file in [file for step in (1, 2) for file in directory.glob(f"{history.snapshot(step)}.*")]:
            file.rename(file.with_name(file.name.replace("-cp1", f"-cp1{suffix}")))
    target = {"type": "alias", "path": "prod", "options": {"remote": str(tmp_path)}, "append_only": True}
    target["prune_account"] = {"options": {"remote": str(tmp_path)}}
    keep = {"last": 1, "daily": 0, "weekly": 0, "monthly": 0, "protected_days": 1}
    of = cluster((), {"backup": {"recipients": [RECIPIENT], "targets": {"vault": target}, "keep": keep}})
    for forks, left in (((record,), [2, 1]), ((), [1, 1])):
        identity = ClusterIdentity(OWN, forks=forks)
        _prune_append_only(
            Run(replace(of, forks=forks), {}, Request(Kind.BACKUP), new_owner(""), print, identity=identity)
        )
        assert [len([*top.glob(pattern)]) for pattern in ("*.tar.age", "forks/*/*.tar.age")] == left


def test_this_machine_lists_a_target_for_a_bare_host(tmp_path: Path) -> None:
    history = History(tmp_path / "prod/demo")
    history.segment(1, 2)
    history.segment(1.9, 3, "cp2")
    made, target = history.snapshot(1.5), {"type": "alias", "path": "prod", "options": {"remote": str(tmp_path)}}
    of = cluster((), {"backup": {"recipients": [RECIPIENT], "targets": {"vault": target}}})
    listing, changes, _ = list_from_here(of, BackupListing(), RecordedChanges(), print)
    found = summarize({"cp1": listing}, "cp1", [], history.start, {"cp1": changes})
    assert found.recovery_point.id == made
    assert [(one.first_revision, one.last_revision, one.locations) for one in found.windows] == [(15, 30, ("vault",))]
    successor = summarize({"cp1": listing}, "cp1", [], history.start, {"cp1": replace(changes, owner=OTHER)})
    assert (successor.backups, successor.windows, successor.other_clusters) == ((), (), found.backups)
