"""`recover`: whose data it uses, when it refuses, and the advice that leads to it."""

import secrets
import socket
from dataclasses import replace
from datetime import timedelta
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.backups.archives.protobuf import encode
from kbootstrap.backups.archives.sources import DirectoryPath
from kbootstrap.components.control_plane.etcd import STATUS
from kbootstrap.components.etcd.members import BUMP_REVISION, current_list
from kbootstrap.errors import PreflightFailed
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.etcd import EtcdMembers
from kbootstrap.facts.network.reachability import PeerPort, PeerPorts
from kbootstrap.health.status.status import Status
from kbootstrap.operations.restore import liveness
from kbootstrap.operations.restore.liveness import _speaks_tls, require_lost, require_no_quorum
from kbootstrap.operations.restore.own import OwnInstallation
from kbootstrap.operations.restore.survivors import Survivor, choose_survivor, newer_backups
from kbootstrap.operations.restore.validation import HAS_WAL, recovery_advice
from kbootstrap.operations.restore.wal import LogEnd, _frame, read_log_end
from tests.support.backup_files import BackupFactory, manifest
from tests.support.etcd_members import listed
from tests.support.fakes import FakeConnection
from tests.support.guards.stage import BOUNDARY, expect_facts
from tests.support.status.basic import CLUSTER, NOW, amended, fact_of, member, problems, status, without_api

LOST = ("cp2", "cp3")


def survivor(host: str, revision: int, term: int = 2, cluster: int = 0xAB, **more: Any) -> Survivor:
    return Survivor(host, LogEnd(cluster=cluster, term=term, index=revision), NOW, revision, **more)


@pytest.mark.parametrize(
    ("other", "chosen"),
    [
        (survivor("cp2", 101), "cp2"),
        (survivor("cp2", 99), "cp1"),
        (survivor("cp2", 150, term=1), "cp1"),
        (survivor("cp2", 101, cluster=0, log_error="missing"), "cp2"),
        (survivor("cp2", 100, log_error="damaged"), "cp1"),
        (survivor("cp2", 101, damage="bad page"), "cp1"),
        (survivor("cp2", 101, diverged=True), "cp1"),
    ],
)
def test_the_newest_usable_data_is_chosen(other: Survivor, chosen: str) -> None:
    assert choose_survivor([other, survivor("cp1", 100)]).host == chosen


@pytest.mark.parametrize(
    ("found", "wanted", "message"),
    [
        ([], None, "no reachable host has usable"),
        ([survivor("cp1", 1, diverged=True)], None, "no reachable host has usable"),
        ([survivor("cp1", 1, damage="bad page"), survivor("cp2", 1)], "cp1", "cp1 has no usable"),
        ([survivor("cp1", 1), survivor("cp2", 2, cluster=1)], None, "different etcd clusters"),
    ],
)
def test_doubtful_data_is_refused(found: list[Survivor], wanted: str | None, message: str) -> None:
    with pytest.raises(PreflightFailed, match=message):
        choose_survivor(found, wanted)


def test_a_named_host_overrides_the_choice() -> None:
    assert choose_survivor([survivor("cp1", 1, diverged=True), survivor("cp2", 2, cluster=1)], "cp1").host == "cp1"


def test_the_end_of_a_log() -> None:
    def record(kind: int, *values: int) -> bytes:
        return _frame(encode(kind, 0, encode(*values)))

    name = f"{3:016x}-{8:016x}.wal"
    head = record(1, 11, 0xAB) + record(3, 2, 0, 7)
    assert read_log_end(name, head + bytes(64)) == LogEnd(name, 11, 0xAB, term=2, index=7, offset=len(head))
    overwritten = head + record(2, 0, 2, 8) + record(2, 0, 2, 9) + record(2, 0, 3, 8)
    end = read_log_end(name, overwritten)
    assert (end.term, end.index, bool(end.commit_record)) == (3, 8, True)
    assert not read_log_end(name, overwritten + end.commit_record).commit_record
    assert not read_log_end(name, overwritten[:-12]).commit_record
    assert read_log_end(name, head + record(5, 500, 4)).index == 500
    assert read_log_end("notes.wal", head).cluster == read_log_end(name, b"\xff" * 99).cluster == 0


def alone(**subjects: Any) -> Status:
    """The status after the loss of cp2 and cp3."""
    down = without_api({"cp1": {STATUS: member("cp1", leader=0)}})
    return amended(status(down, unreachable=LOST), **subjects)


def test_a_quorum_is_refused() -> None:
    require_no_quorum(alone(), unfinished=False)
    led = alone(etcd={"members": {"cp1": member("cp1")}})
    require_no_quorum(led, unfinished=True)
    for serving, unfinished in ((led, False), (replace(alone(), endpoint=status().endpoint), False), (status(), True)):
        with pytest.raises(PreflightFailed, match="etcd has a quorum"):
            require_no_quorum(serving, unfinished=unfinished)


@pytest.mark.parametrize(
    ("from_worker", "from_here", "evidence"),
    [
        ("198.18.0.12:2380 closed", "", ""),
        ("198.18.0.12:2380 open", "", "cp2: 198.18.0.12:2380 accepts connections from w1"),
        ("", "198.18.0.13:6443", "cp3: 198.18.0.13:6443 accepts connections from this machine"),
        ("198.18.0.100:6443 open", "", "the VIP, which no reachable host holds: 198.18.0.100:6443 accepts"),
    ],
)
def test_lost_hosts_must_not_respond(
    from_worker: str, from_here: str, evidence: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(secrets, "token_hex", lambda _bytes: BOUNDARY)
    monkeypatch.setattr(liveness, "_speaks_tls", lambda peer, _seconds: str(peer) == from_here)
    addresses = [CLUSTER.host(name).address for name in LOST]
    peers = [PeerPort(address, 22) for address in addresses]
    peers += [PeerPort(address, port) for address in addresses for port in (2379, 2380, 6443)]
    worker = FakeConnection("w1")
    expect_facts(worker, {PeerPorts((*peers, PeerPort(IPv4Address("198.18.0.100"), 6443))): from_worker.encode()})
    if not evidence:
        require_lost(CLUSTER, LOST, {"w1": worker}, alone(endpoint={"vip_holders": ()}))
        return
    with pytest.raises(PreflightFailed, match="may still be running") as error:
        require_lost(CLUSTER, LOST, {"w1": worker}, alone(endpoint={"vip_holders": ()}))
    assert [problem.message.startswith(evidence) for problem in error.value.problems] == [True]


def test_a_reachable_member_cannot_be_abandoned() -> None:
    with pytest.raises(PreflightFailed, match="are reachable"):
        require_lost(CLUSTER, LOST, {"cp2": FakeConnection("cp2")}, alone())
    require_lost(CLUSTER, ("w1",), {"w1": FakeConnection("w1")}, alone())


def test_a_tcp_handshake_alone_is_no_evidence() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert not _speaks_tls(PeerPort(IPv4Address("127.0.0.1"), server.getsockname()[1]), 0.05)


@pytest.mark.parametrize(
    ("seconds", "last", "cluster", "found"),
    [
        (1, 100, "ab", ""),
        (1, 107, "ab", "changes up to revision 107, 7 more than cp1"),
        (-5, 900, "cd", ""),
        (600, 5, "cd", "data from 2026-11-21 04:10:00 UTC"),
    ],
)
def test_newer_changes_in_backups(seconds: int, last: int, cluster: str, found: str, tmp_path: Path) -> None:
    (tmp_path / "changes").mkdir()
    for age, revision, owner in ((seconds, last, cluster), (-9000, 5000, "ab")):  # the second, of a predecessor
        until = int((NOW + timedelta(seconds=age)).timestamp() * 1000)
        (tmp_path / f"changes/{until - 1}-{until}-1-{revision}-{'0' * 16}-{owner}-cp2.gz.age").touch()
    newer = newer_backups("demo", survivor("cp1", 100), [DirectoryPath(tmp_path)], ignore)
    assert newer == (found and f"{tmp_path} has {found}")


@pytest.mark.parametrize(("problem", "found"), [("", "2026-11-21 06:00:00 UTC"), (NO_QUORUM, "")])
def test_newer_snapshot_in_backups(tmp_path: Path, problem: str, found: str) -> None:
    BackupFactory(tmp_path, facts={"problem": problem}).make()
    sources = [DirectoryPath(tmp_path / "missing"), DirectoryPath(tmp_path)]
    assert newer_backups("demo", survivor("cp1", 100), sources, ignore).partition("has data from ")[2] == found


@pytest.mark.parametrize(
    ("state", "has_data", "advice"),
    [
        ({"leader": 0, "revision": 1001}, True, "cp1 has newer data"),
        ({"leader": 0, "revision": 1000}, True, ""),
        ({"revision": 1001}, True, ""),
        (None, True, "cp1 has data that may be newer"),
        (None, False, ""),
    ],
)
def test_restore_points_to_recover(state: dict[str, int] | None, has_data: bool, advice: str) -> None:
    seen = {name: Facts({STATUS: None, HAS_WAL: False}) for name in LOST}
    own = state and member("cp1", cluster=int(manifest().cluster_id, 16), **state)
    found = recovery_advice(
        manifest(), {**seen, "cp1": Facts({STATUS: own, HAS_WAL: has_data})}, CLUSTER, OwnInstallation().serves
    )
    assert (advice in found, "`kbootstrap recover`" in found) == (True, bool(advice))


@pytest.mark.parametrize("responds", [True, False])
def test_status_names_the_command(responds: bool) -> None:
    found = alone() if responds else alone(etcd={"members": dict.fromkeys(("cp1", *LOST))})
    [advice] = (problem.hint for problem in problems(found) if problem.where == "etcd")
    assert "`kbootstrap recover --without cp2 --without cp3`" in advice


@pytest.mark.parametrize(
    ("of_three", "of_one", "strangers"),
    [
        pytest.param(655, BUMP_REVISION + 600, ["cp1", "cp2"], id="recovered"),
        pytest.param(3 * BUMP_REVISION, BUMP_REVISION + 600, ["cp1", "cp2"], id="restored-again"),
        pytest.param(655, 1, ["cp3"], id="started-by-hand"),
    ],
)
def test_hosts_with_another_cluster(of_three: int, of_one: int, strangers: list[str]) -> None:
    three, one = tuple(map(listed, (1, 2, 3))), (listed(3),)
    views = {
        "cp1": (member("cp1", cluster=1, revision=of_three), three),
        "cp2": (member("cp2", cluster=1, revision=of_three), three),
        "cp3": (member("cp3", cluster=2, revision=of_one, leader=13, raft_index=5), one),
    }
    assert current_list(CLUSTER, views) == (three if "cp3" in strangers else one)
    found = status({name: {STATUS: own, fact_of(name, EtcdMembers): known} for name, (own, known) in views.items()})
    assert [(one.where, one.code) for one in problems(found)] == [(name, "etcd-former-cluster") for name in strangers]
