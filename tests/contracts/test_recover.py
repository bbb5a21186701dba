"""Snapshots from the data directories of real etcd members that have lost their quorum."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path, PurePosixPath
from urllib.request import ProxyHandler, build_opener

import pytest

from kbootstrap.backups.serving.on_host import host_scratch
from kbootstrap.operations.restore import survivors
from kbootstrap.operations.restore.survivors import SNAPSHOT, Survivor, choose_survivor, read_survivor, take_snapshot
from kbootstrap.operations.restore.wal import LogEnd
from tests.support.contracts.cached import program
from tests.support.contracts.etcd import Etcd, command, running
from tests.support.scratch_host import LocalHost
from tests.support.ssh.server import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.slow


def write(etcd: Etcd, *keys: str) -> int:
    """Write keys, and return the revision."""
    return [json.loads(etcd.ask("put", key, "x" * 3000, "-wjson").stdout) for key in keys][-1]["header"]["revision"]


def kill(etcd: Etcd, *clients: str) -> None:
    for client in clients:
        process = etcd.members.pop(client)
        process.kill()
        process.wait(10)


def leader_of(etcd: Etcd) -> str:
    statuses = json.loads(etcd.ask("endpoint", "status", "-wjson").stdout)
    return next(one["Endpoint"] for one in statuses if one["Status"]["leader"] == one["Status"]["header"]["member_id"])


def snapshot_of(member: Path, directory: Path) -> Survivor:
    """Take the snapshot, and check that the member's files stay as they are and nothing is left behind."""
    binaries, parent = directory / "bin", directory / "scratch"
    if not binaries.exists():
        binaries.mkdir()
        for name in ("etcd", "etcdctl", "etcdutl"):
            (binaries / name).symlink_to(program(name))
    before = {file: file.stat().st_mtime_ns for file in member.rglob("*")}
    with host_scratch(LocalHost(member.parent.name), 0, str(parent)) as scratch:
        survivor = take_snapshot(scratch, binaries, PurePosixPath(member))
        if not survivor.damage:
            scratch.take_file(SNAPSHOT, directory / SNAPSHOT)
    assert {file: file.stat().st_mtime_ns for file in member.rglob("*")} == before
    assert not any(parent.iterdir())
    return survivor


@pytest.fixture(scope="module")
def five(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path, int]:
    """Five killed members: the directories of one that lagged and of the leader, and the last acknowledged revision.

    The leader's log ends with a write that it does not know to be committed.
    """
    directory = tmp_path_factory.mktemp("five")
    with running(directory, 5) as etcd:
        names = {client: directory / f"m{number}/member" for number, client in enumerate(etcd.members)}
        write(etcd, "/a", "/b")
        leader = leader_of(etcd)
        lagging, *others = (client for client in etcd.members if client != leader)
        until(lambda: "/b" in Etcd({lagging: etcd.members[lagging]}).ask("get", "/b").stdout, 10)
        kill(etcd, lagging)
        revision = write(etcd, "/c", "/d")
        kill(etcd, *others)
        assert etcd.ask("put", "/last", "x", "--command-timeout=0.5s").returncode != 0
        kill(etcd, leader)
    return names[lagging], names[leader], revision


@pytest.fixture
def member(five: tuple[Path, Path, int], tmp_path: Path) -> Path:
    """A copy of the leader's directory."""
    (tmp_path / "m").mkdir()
    subprocess.run(["cp", "-a", "--sparse=always", five[1], tmp_path / "m"], check=True)
    return tmp_path / "m/member"


def test_the_newest_member_is_chosen_with_its_whole_log(five: tuple[Path, Path, int], tmp_path: Path) -> None:
    lagging, leader, revision = five
    found = [snapshot_of(lagging, tmp_path), snapshot_of(leader, tmp_path)]
    assert [(one.revision, one.log_error, one.damage) for one in found] == [(3, "", ""), (revision + 1, "", "")]
    assert choose_survivor(found) is found[1]
    previews = [read_survivor(LocalHost(one.parent.name), PurePosixPath(one)) for one in (lagging, leader)]
    assert choose_survivor(previews).host == found[1].host


def test_etcd_alone_discards_the_end_of_the_log(
    five: tuple[Path, Path, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(survivors, "read_log_end", lambda name, _content: LogEnd(name, cluster=1))
    assert snapshot_of(five[1], tmp_path).revision <= five[2]


@pytest.mark.parametrize("damage", ["missing", "overwritten"])
def test_the_database_is_used_without_a_valid_wal(member: Path, damage: str, tmp_path: Path) -> None:
    [wal] = member.glob("wal/*.wal")
    if damage == "missing":
        shutil.rmtree(member / "wal")
    else:
        with wal.open("r+b") as file:
            file.seek(file.read(2**16).index(b"xxxx"))
            file.write(b"yyyy")
    survivor = snapshot_of(member, tmp_path)
    assert (survivor.revision >= 3, survivor.damage) == (True, ""), survivor
    assert "without its WAL" in survivor.describe()


@pytest.mark.parametrize("content", [b"\1" * 2**16, b""])
def test_a_damaged_member_is_unusable(member: Path, content: bytes, tmp_path: Path) -> None:
    (member / "snap/db").write_bytes(content)
    if not content:  # a young cluster's log still has every write
        shutil.rmtree(member / "wal")
    assert "its data is unusable" in snapshot_of(member, tmp_path).describe()


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def test_learners_and_alarms(tmp_path: Path, stack: ExitStack) -> None:
    """`--force-new-cluster` panics on a learner. An alarm would pass to the new cluster in the snapshot."""
    client, peer, learner_client, learner_peer = (f"http://127.0.0.1:{free_port()}" for _ in range(4))

    def start(client: str, *arguments: str | Path) -> Etcd:
        process = stack.enter_context(subprocess.Popen(arguments))
        stack.callback(process.kill)
        return Etcd({client: process})

    voter = start(client, *command(tmp_path, "m0", client, peer, f"m0={peer}", "--quota-backend-bytes=200000"))
    until(lambda: voter.ask("member", "add", "m1", "--learner", f"--peer-urls={learner_peer}").returncode == 0, 30)
    both = (f"m0={peer},m1={learner_peer}", "--initial-cluster-state=existing")
    learner = start(learner_client, *command(tmp_path, "m1", learner_client, learner_peer, *both))
    until(lambda: "space exceeded" in voter.ask("put", "/a", "x" * 100_000).stderr, 30)
    until(lambda: "NOSPACE" in learner.ask("endpoint", "status").stdout, 30)
    until(lambda: (tmp_path / "m1/member/snap/db").read_bytes().count(b"/a") > 0, 30)
    own = json.loads(voter.ask("endpoint", "status", "-wjson").stdout)[0]["Status"]["leader"]
    alarm = json.dumps({"action": "ACTIVATE", "memberID": str(own), "alarm": "CORRUPT"}).encode()
    build_opener(ProxyHandler({})).open(f"{client}/v3/maintenance/alarm", alarm, timeout=10).close()
    kill(voter, client)
    kill(learner, learner_client)
    from_learner = snapshot_of(tmp_path / "m1/member", tmp_path)
    assert (from_learner.revision > 1, from_learner.damage) == (True, ""), from_learner
    assert from_learner.log_error == "panic: removed all voters"
    from_voter = snapshot_of(tmp_path / "m0/member", tmp_path)
    assert (from_voter.log_error, from_voter.damage, from_voter.diverged) == ("", "", True)
    restore = ("snapshot", "restore", tmp_path / SNAPSHOT, f"--data-dir={tmp_path}/new", "--name=new")
    cluster = (f"--initial-cluster=new={peer}", f"--initial-advertise-peer-urls={peer}")
    subprocess.run([program("etcdutl"), *restore, *cluster], check=True, capture_output=True)
    restored = start(client, *command(tmp_path, "new", client, peer, f"new={peer}"))
    until(lambda: restored.ask("put", "/b", "x").returncode == 0, 30)
