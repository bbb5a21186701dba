"""Targets at which the hosts cannot destroy backups: S3 without deletes, Object Lock, and SFTP without renames."""

import getpass
import re
import subprocess
import time
from datetime import UTC, datetime, timedelta

import pytest

from kbootstrap.backups.archives.pruning import prune_target
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.facts.installed.backups import Location
from kbootstrap.model.sections.backup import Keep
from tests.support.backup_history import OTHER, OWN, History
from tests.support.contracts.backups import RECIPIENT, backed_up
from tests.support.contracts.seaweed import seaweed_server
from tests.support.golden.contexts import cluster

pytestmark = pytest.mark.long

ONLY_LAST = Keep(last=1, daily=0, weekly=0, monthly=0)


@pytest.fixture(scope="module")
def seaweed(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch, seaweed_server(tmp_path_factory.mktemp("seaweed")) as server:
        patch.delenv("AWS_CA_BUNDLE", raising=False)
        yield server


def from_here(target, **options):
    return target_sources(cluster((), {"backup": {"recipients": [RECIPIENT], "targets": {"vault": target}}}), **options)


def test_hosts_only_add_and_this_machine_prunes(seaweed, tmp_path):
    target, now = seaweed.bucket("no-deletes"), datetime.now(UTC)
    world, history = backed_up(tmp_path, target), History(tmp_path / "old")
    (tmp_path / "identity.json").write_text(f'{{"id": "{OWN}"}}')
    history.segment(1, 2)
    old, base, foreign = history.snapshot(1.5), history.snapshot(5), History(history.directory, OTHER).snapshot(1)
    copy = [
        "rclone",
        f"--config={tmp_path}/rclone.conf",
        "copy",
        history.directory,
        world.program.targets["vault"]["path"],
    ]
    subprocess.run(copy, check=True)
    made = world.made()
    assert seaweed.request("DELETE", f"no-deletes/prod/demo/{made}.json", account="host")[0] == 403
    unaware = world.configure(targets={"vault": world.program.targets["vault"] | {"append_only": False}})
    assert "set its `append_only: true`" in unaware.run("prune", "vault")[2]
    with from_here(target, pruning=True) as (vault,):
        assert prune_target(vault, OWN, (), ONLY_LAST, now, dry_run=False) == []
        assert prune_target(vault, OWN, (), ONLY_LAST, now + timedelta(days=12), dry_run=False)[0] == old
        assert {name.partition(".")[0] for name in vault.files("")} == {base, foreign, made}


def test_object_lock_keeps_what_a_host_deletes_or_overwrites(seaweed, tmp_path):
    target = seaweed.bucket("locked", locked=True)
    world = backed_up(tmp_path, target)
    made = world.made()
    time.sleep(1.1)
    before = datetime.now(UTC).isoformat(timespec="seconds")
    time.sleep(1.1)
    versions = re.findall(r"<Key>(.*?)</Key><VersionId>(.*?)<", seaweed.request("GET", "locked?versions=")[1])
    assert [seaweed.request("DELETE", f"locked/{key}?versionId={one}")[0] for key, one in versions] == [403] * 2
    assert seaweed.request("PUT", f"locked/prod/demo/{made}.tar.age", "junk", account="host")[0] == 200
    assert seaweed.request("DELETE", f"locked/prod/demo/{made}.json", account="host")[0] == 204
    with from_here(target) as (vault,):
        assert vault.records() == {}
    with from_here({**target, "options": {**target["options"], "version_at": before}}) as (vault,):
        assert list(vault.records()) == [f"{made}.json"]
        vault.fetch(f"{made}.tar.age", tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == (world.directory / f"{made}.tar.age").read_bytes()


def test_nothing_is_renamed_deleted_or_overwritten(make_server, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    server = make_server(Subsystem="sftp internal-sftp -P remove,rmdir,rename,posix-rename")
    options = {
        "host": "127.0.0.1",
        "port": str(server.port),
        "user": getpass.getuser(),
        "key_file": str(server.user_key),
    }
    target = {"type": "sftp", "path": str(tmp_path), "options": options, "append_only": True}
    (tmp_path / "host").mkdir()
    world = backed_up(tmp_path / "host", target)
    made = world.made()
    assert world.run("note", made, "rehearsed", stdin='{"ok": true, "at": "1"}')[0] == 0
    files = {file: file.read_bytes() for file in (tmp_path / "demo").iterdir()}
    assert world.run("note", made, "rehearsed", stdin='{"ok": true, "at": "2"}')[0] == 0
    with from_here(target) as (vault,):
        vault.write(f"{made}.rehearsed.json", b'{"ok": false, "at": "3", "error": "last"}')
        assert Location(records=vault.records()).copies()[0].doubt == "rehearsal failed: last"
    assert files == {file: file.read_bytes() for file in files}
