"""The cached etcd binary: when it accepts a new member, and what remains of its history after a compaction."""

import json
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from kbootstrap.model.policy.membership import (
    Member,
    MemberAction,
    MemberChange,
    MemberState,
    needs_all_reachable,
    next_change,
)
from tests.support.contracts.cached import programs, version_under_test
from tests.support.contracts.etcd import Etcd, command, running
from tests.support.ssh.server import free_port
from tests.support.waiting import until


def test_no_hash_at_a_compacted_revision(tmp_path: Path) -> None:
    with running(tmp_path, 1) as one:
        for value in ("1", "2", "3"):
            one.ask("put", "key", value)
        assert one.ask("compaction", "3").returncode == 0
        refused = one.ask("endpoint", "hashkv", "--rev=2", "--write-out=json")
        assert refused.returncode != 0
        assert "has been compacted" in refused.stderr
        [status] = json.loads(one.ask("endpoint", "status", "--write-out=json").stdout)
        newest = status["Status"]["header"]["revision"]
        [answer] = json.loads(one.ask("endpoint", "hashkv", f"--rev={newest}", "--write-out=json").stdout)
        assert (newest, answer["HashKV"]["compact_revision"]) == (4, 3)


def test_one_of_five_members_may_be_unreachable_when_another_joins(tmp_path: Path) -> None:
    """etcd rejects new members for five seconds after its members have connected to each other."""
    conditions = [MemberState.HEALTHY] * 4 + [MemberState.UNREACHABLE]
    known = [Member(f"m{number}", condition) for number, condition in enumerate(conditions)]
    wanted = [f"m{number}" for number in range(6)]
    all_reachable = needs_all_reachable(version_under_test("etcd"))
    assert next_change(known, wanted, all_reachable=all_reachable) == MemberChange(MemberAction.ADD, "m5")
    with running(tmp_path, 5) as one:
        one.stop()
        until(lambda: one.ask("member", "add", "m5", "--learner", "--peer-urls=http://127.0.0.1:1").returncode == 0, 60)


@pytest.mark.parametrize(("entries", "knows"), [(10, True), (10_000, False)])
def test_membership_after_a_replacement_and_two_restarts(entries: int, knows: bool, tmp_path: Path) -> None:
    """A member that has not persisted the member list still expects a removed member, and ignores its replacement
    (SNAPSHOT_ENTRIES). etcd 3.7 has fixed that.
    """
    clients, peers = ([f"http://127.0.0.1:{free_port()}" for _ in range(4)] for _ in range(2))
    names, one = [f"m{number}={peer}" for number, peer in enumerate(peers)], Etcd({})
    etcd = next((path for version, path in programs("etcd").items() if version.series == "3.6"), None)
    if etcd is None:
        pytest.skip("etcd 3.6 is not in the cache")

    def start(number: int, *everybody: str) -> None:
        more = (f"--snapshot-count={entries}", f"--initial-cluster-state={'existing' if number == 3 else 'new'}")
        line = command(tmp_path, f"m{number}", clients[number], peers[number], ",".join(everybody), *more)
        line[0] = etcd
        one.members[clients[number]] = stack.enter_context(subprocess.Popen(line))
        stack.callback(one.members[clients[number]].kill)

    def is_healthy() -> bool:
        return one.ask("endpoint", "health").returncode == 0

    def done(*change: str) -> bool:
        """Whether the change is applied, also if the response to an earlier attempt was lost."""
        result = one.ask("member", *change)
        return result.returncode == 0 or any(words in result.stderr for words in ("not found", "already exists"))

    def leads() -> bool:
        one.ask("move-leader", members["m0"])
        statuses = json.loads(one.ask("endpoint", "status", "--write-out=json").stdout)
        return any(f"{each['Status'].get('leader', 0):x}" == members["m0"] for each in statuses)

    with ExitStack() as stack:
        for number in (0, 2, 1):  # the last one later: until then, the cluster's version is the lowest that there is
            start(number, *names[:3])
            until(is_healthy, 30) if number else None
        for value in range(2 * 10):  # more than a member reads at once
            one.ask("put", "key", str(value) * 50_000)
        listed = json.loads(one.ask("member", "list", "--write-out=json").stdout)["members"]
        members = {member["name"]: f"{member['ID']:x}" for member in listed}
        until(lambda: done("remove", members["m1"]), 30)
        one.stop()
        until(lambda: done("add", "m3", f"--peer-urls={peers[3]}"), 30)
        start(3, names[0], names[2], names[3])
        until(is_healthy, 30)
        for _ in range(2):
            first = one.members[clients[0]]
            first.terminate()
            first.wait(10)
            start(0, *names[:3])
            until(is_healthy, 30)
        until(leads, 30)
        if knows:
            until(is_healthy, 30)
        else:
            time.sleep(3)
            assert not is_healthy()
