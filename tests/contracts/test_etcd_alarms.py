"""How etcd reports a diverged member or a full database, and what restores writes."""

import json
import subprocess
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.checks import conditions
from kbootstrap.checks.catalogue import CHECKS, CheckContext
from kbootstrap.components.etcd.alarms import DISARM
from kbootstrap.facts.installed.etcd import Alarm, AlarmKind, EtcdHash, EtcdStatus, MemberStatus, diverged_hosts
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.shell import Script
from tests.support.contracts.cached import program
from tests.support.contracts.etcd import Etcd, command
from tests.support.local_host import problem_here, shell
from tests.support.rollouts import ctx
from tests.support.ssh.server import free_port
from tests.support.waiting import until

VALUE = b"canary-0" * 2000


def test_a_corrupt_alarm_and_the_hashes_name_the_diverged_member(tmp_path: Path) -> None:
    urls = {name: [f"http://127.0.0.1:{free_port()}" for _ in range(2)] for name in ("m0", "m1", "m2")}
    everybody, cluster = ",".join(f"{name}={peer}" for name, (_, peer) in urls.items()), Etcd({})
    etcdctl = {name: PurePosixPath(tmp_path / f"etcdctl-{name}") for name in urls}

    def statuses() -> dict[str, MemberStatus | None]:
        return {
            name: EtcdStatus(Script(path)).value(shell(EtcdStatus(Script(path)).command).stdout)
            for name, path in etcdctl.items()
        }

    def diverged() -> tuple[str, ...] | None:
        hashes = {
            name: EtcdHash(Script(path)).value(shell(EtcdHash(Script(path)).command).stdout)
            for name, path in etcdctl.items()
        }
        return diverged_hosts(statuses(), hashes)

    with ExitStack() as stack:
        for name, (client, peer) in urls.items():
            line = command(tmp_path, name, client, peer, everybody, "--compact-hash-check-time=1s")
            cluster.members[client] = stack.enter_context(
                subprocess.Popen([*line, "--feature-gates=CompactHashCheck=true"])
            )
            stack.callback(cluster.members[client].kill)
            Path(etcdctl[name]).write_text(f'#!/bin/sh\nexec {program("etcdctl")} --endpoints={client} "$@"\n')
            Path(etcdctl[name]).chmod(0o755)
        until(lambda: cluster.ask("put", "canary", VALUE.decode()).returncode == 0, 60)
        assert diverged() == ()

        database = tmp_path / "m2/member/snap/db"
        until(lambda: VALUE in database.read_bytes(), 30)
        with database.open("r+b") as file:
            content = file.read()
            file.seek(content.index(VALUE))
            file.write(b"X")
        revision = json.loads(cluster.ask("put", "other", "1", "--write-out=json").stdout)["header"]["revision"]
        cluster.ask("compaction", str(revision))
        until(lambda: all(one and one.has_alarm(AlarmKind.CORRUPT) for one in statuses().values()), 60)
        status = statuses()["m2"]
        assert status
        assert status.active_alarms == (Alarm(AlarmKind.CORRUPT, status.member),)
        assert diverged() == ("m2",)

        cluster.stop()
        until(lambda: cluster.ask("member", "remove", f"{status.member:x}").returncode == 0, 60)
        assert diverged() == ()
        assert cluster.ask("put", "other", "2").returncode != 0
        assert cluster.ask("alarm", "disarm").returncode == 0
        assert cluster.ask("put", "other", "2").returncode == 0


def test_the_gates_of_up_pass_under_nospace_until_it_is_disarmed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    cluster, single = Etcd({}), ctx(1, 0)
    layout = replace(OWN, etcdctl=Script(f"{program('etcdctl')} --endpoints={client}"))
    monkeypatch.setattr(conditions, "layout_of", lambda _cluster: layout)

    def passes(check: str) -> bool:
        return not problem_here(CHECKS[check](CheckContext(single, single.hosts[0], single.hosts)))

    def start(quota: int) -> None:
        line = command(tmp_path, "m0", client, peer, f"m0={peer}", f"--quota-backend-bytes={quota}")
        cluster.members[client] = stack.enter_context(subprocess.Popen(line))
        stack.callback(cluster.members[client].kill)
        until(lambda: passes("etcd-serving"), 60)

    with ExitStack() as stack:
        start(200_000)
        until(lambda: "space exceeded" in cluster.ask("put", "key", "x" * 100_000).stderr, 60)
        cluster.stop()
        assert not passes("etcd-serving")
        start(20_000_000)
        assert passes("etcd-replicating")
        assert not passes("etcd-healthy")
        assert not passes("etcd-in-sync")
        assert shell(DISARM.replace(OWN.etcdctl, layout.etcdctl)).ok
        assert passes("etcd-in-sync")
        assert cluster.ask("put", "key", "x" * 100_000).returncode == 0
