"""The defragmentation script and the compaction against real etcd members, with a stand-in for systemctl."""

import fcntl
import json
import os
import shlex
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

import pytest

from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import defrag
from kbootstrap.engine.lock import parse_owner_file, run_start_time
from kbootstrap.facts.installed.etcd import EtcdStatus, MemberStatus
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.operations import etcd_maintenance
from kbootstrap.shell import Script
from kbootstrap.transport.connection import Result
from tests.support.contracts.cached import program
from tests.support.contracts.etcd import command
from tests.support.local_host import GROUP, USER, problem_here, shell
from tests.support.rollouts import ctx
from tests.support.ssh.server import free_port
from tests.support.waiting import until

CLUSTER = ctx(3, 0)
HOSTS = ("cp1", "cp2", "cp3")
DOWN = ("https://127.0.0.1:0/readyz",)
QUOTA = 12 * 2**20

SYSTEMCTL = """\
#!/bin/sh
cd "${{0%/*}}"
echo "{host} $*" >>../calls
cp owner owner.seen 2>/dev/null
case $* in
  stop*etcd.service) kill "$(cat pid)"; flock data.lock true ;;
  start*etcd.service) flock --no-fork data.lock {etcd} </dev/null >/dev/null 2>&1 & echo $! >pid ;;
esac
"""


@dataclass(frozen=True)
class World:
    """Three hosts, each a directory with its commands and its member's data."""

    root: Path

    def etcdctl(self, host: str, arguments: str) -> Result:
        return shell(f"{self.root / host}/etcdctl {arguments}")

    def status(self, host: str) -> MemberStatus:
        fact = EtcdStatus(Script(PurePosixPath(self.root / host / "etcdctl")))
        status = fact.value(shell(fact.command).stdout)
        assert status
        return status

    def leader(self) -> str:
        return next(host for host in HOSTS if (status := self.status(host)).member == status.leader)

    def write(self, count: int) -> None:
        put = f"head -c 200000 /dev/zero | {self.root}/cp1/etcdctl put key"
        shell(f"for n in $(seq {count}); do {put} || break; done")

    def compact(self) -> None:
        script = etcd_maintenance.compaction(self.status("cp1").revision).script.replace("sleep", ":")
        for host in HOSTS:
            shell(script.replace(OWN.etcdctl, f"{self.root / host}/etcdctl"), "-eu").require()

    def script(self, host: str, action: str, **changed: Any) -> Result:
        here, variables = self.root / host, defrag.config_of(CLUSTER, CLUSTER.host(host))
        local = {
            "min_unused_percent": 10,
            "min_unused_bytes": 0,
            "apiservers": (),
            "ca": "",
            "etcdctl": [f"{here}/etcdctl"],
            "etcdutl": f"{here}/etcdutl",
            "data": f"{here}/{host}",
            "user": USER,
            "stopped": f"{here}/stopped",
            "runs": {name: str(changed.pop(name, here / name)) for name in variables.runs},
            "leader_delay": 1,
            "settle_seconds": 0,
            "check_seconds": 1,
        }
        files, command = defrag.JOB.deliver(variables._replace(**local | changed), str(here))
        result = shell(f"{files}PATH={here}:$PATH {command} {action}")
        assert "Traceback" not in result.errors
        return result

    def calls(self) -> list[str]:
        """Return and forget the calls of systemctl."""
        calls = (self.root / "calls").read_text().splitlines()
        (self.root / "calls").write_text("")
        return calls


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    world = World(tmp_path_factory.mktemp("etcd"))
    urls = {host: [f"http://127.0.0.1:{free_port()}" for _ in range(2)] for host in HOSTS}
    everybody = ",".join(f"{host}={peer}" for host, (_, peer) in urls.items())
    try:
        for host, (client, peer) in urls.items():
            here = world.root / host
            here.mkdir()
            line = command(here, host, client, peer, everybody, f"--quota-backend-bytes={QUOTA}")
            for name, text in {
                "systemctl": SYSTEMCTL.format(host=host, etcd=shlex.join(map(str, line))),
                "etcdctl": f'#!/bin/sh\nexec {program("etcdctl")} --endpoints={client} "$@"\n',
                "etcdutl": f'#!/bin/sh\nexec {program("etcdutl")} "$@"\n',
            }.items():
                (here / name).write_text(text)
                (here / name).chmod(0o755)
            subprocess.run([here / "systemctl", "start", etcd.UNIT], check=True)
        until(lambda: world.etcdctl("cp1", "endpoint health --cluster").ok, 60)
        yield world
    finally:
        for file in world.root.glob("*/pid"):
            shell(f"kill -KILL {file.read_text()}")


@pytest.fixture
def world(running: World) -> World:
    running.calls()
    return running


def test_scheduled_members_take_turns_and_the_leader_hands_over(world: World) -> None:
    world.write(8)
    world.compact()
    commit = "put other value"  # etcd counts freed pages only at later commits
    until(lambda: world.etcdctl("cp1", commit).ok and all(world.status(x).db_used_bytes < 2**20 for x in HOSTS), 10)
    leader = world.leader()
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda host: world.script(host, "scheduled").require(), HOSTS))
    assert all("defragmented" in result.text for result in results)
    assert all(world.status(host).db_bytes < 2**20 for host in HOSTS)
    hosts, actions = zip(*(call.split()[:2] for call in world.calls()), strict=True)
    assert (hosts[::2], actions) == (hosts[1::2], ("stop", "start") * 3)
    assert hosts[-1] == leader != world.leader()
    owner = parse_owner_file((world.root / "cp1/owner.seen").read_text())
    assert owner
    assert owner[1].age(run_start_time(owner[1].run).astimezone()).total_seconds() in (0, -1)
    assert "not defragmenting: only" in world.script("cp1", "scheduled", min_unused_bytes=2**30).require().text


def test_the_timer_yields_to_kbootstrap(world: World) -> None:
    with (world.root / "cp1/lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "kbootstrap is running" in world.script("cp1", "turn").require().text
    journal = world.root / "unfinished"
    journal.write_text(json.dumps({"command": "reboot", "outcome": "started"}))
    assert "has not finished" in world.script("cp1", "turn", journal=journal).require().text
    assert world.calls() == []


@pytest.mark.parametrize(
    ("changed", "message"),
    [({"spare": 2**60}, "free up space"), ({"apiservers": DOWN}, "not all apiservers are ready")],
)
def test_nothing_is_stopped_if_a_check_fails(world: World, changed: dict[str, Any], message: str) -> None:
    result = world.script("cp1", "run", **changed)
    assert (result.exit_code, world.calls()) == (1, [])
    assert message in result.errors


def test_resume_starts_what_a_failed_run_left_stopped(world: World) -> None:
    failing = ["sh", "-c", f'[ "$2" != defrag ] && exec {world.root}/cp1/etcdctl "$@"', "etcdctl"]
    assert not world.script("cp1", "run", etcdctl=failing).ok
    for _ in range(2):
        world.script("cp1", "resume").require()
    assert world.calls() == [f"cp1 stop {kube_apiserver.UNIT}", f"cp1 start --no-block {kube_apiserver.UNIT}"]


@pytest.mark.skipif(os.geteuid() != 0 or GROUP != USER, reason="setpriv needs root")
def test_a_dedicated_member_is_defragmented_offline(world: World) -> None:
    world.write(8)
    world.compact()
    assert world.status("cp2").db_bytes > 2**20
    assert world.status("cp2").alarms == ()
    world.script("cp2", "run", to_stop=(etcd.UNIT,), apiservers=()).require()
    assert world.calls() == [f"cp2 stop {etcd.UNIT}", f"cp2 start --no-block {etcd.UNIT}"]
    assert world.status("cp2").db_bytes < 2**20


def test_under_nospace_no_apiserver_is_needed_or_stopped(world: World) -> None:
    world.write(100)
    assert "space exceeded" in world.etcdctl("cp1", "put key value").errors
    assert "NOSPACE" in world.script("cp1", "scheduled").errors
    world.compact()
    wanted, size = etcd_maintenance.Maintenance(defrag=True), world.status("cp1").db_bytes
    below_quota = etcd_maintenance.below_quota(size, wanted, Script(f"{world.root}/cp1/etcdctl"))
    assert "still has" in problem_here(below_quota)
    for host in HOSTS:
        world.script(host, "run", apiservers=DOWN).require()
    assert not problem_here(below_quota)
    assert world.calls() == []
    shell(etcd_maintenance.disarm_nospace(Script(f"{world.root}/cp1/etcdctl")).script, "-eu").require()
    world.etcdctl("cp1", "put key value").require()


def test_a_dead_member_stops_the_others_from_being_defragmented(world: World) -> None:
    follower, other = (host for host in HOSTS if host != world.leader())
    subprocess.run([world.root / follower / "systemctl", "stop", etcd.UNIT], check=True)
    world.calls()
    assert "not all etcd members are healthy" in world.script(other, "run").errors
    assert world.calls() == []
