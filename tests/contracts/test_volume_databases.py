"""Databases under constant writes, without a hook, come back intact. With `-s`, the tests print each freeze."""

import os
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from kbootstrap.components.cluster import volume_backup
from tests.support import databases
from tests.support.contracts.pods import Pod, running_pod
from tests.support.contracts.volume_world import World, pytestmark, world
from tests.support.e2e.testbed import SLOWDOWN
from tests.support.e2e.waiting import wait_until

__all__ = ["pytestmark", "world"]

BACKUPS = 10
POSTGRESQL = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
SERVER = """
mount --bind "$1" /mnt && exec setpriv --reuid=nobody --regid=nogroup --clear-groups sh -ec '
  [ -e /mnt/pgdata ] || $0/initdb --data-checksums --no-sync -U postgres /mnt/pgdata >/dev/null
  exec $0/postgres -D /mnt/pgdata -h "" -k $1 -c shared_buffers=4MB -c max_wal_size=32MB -c log_min_messages=panic
' "$2" "$3"
"""
"""With little memory and WAL, so that it writes its tables all the time."""
TOTALS = """select sum(delta) from pgbench_history union select sum(abalance) from pgbench_accounts
    union select sum(tbalance) from pgbench_tellers union select sum(bbalance) from pgbench_branches"""


def back_up(world: World, pod: Pod) -> str:
    """Return why the backup is a live copy."""
    world.install(**pod.job, freeze_seconds=5 * SLOWDOWN)
    result = world.run(f"{volume_backup.SCRIPT} run", timeout=1200)
    assert result.ok, result.errors
    [volume] = world.last_run().volumes
    freezes = re.findall(r"frozen for (\S+ s)", result.errors)
    print(f"frozen for {freezes} at a load of {os.getloadavg()[0]:.1f}", volume.live)  # noqa: T201
    return volume.live


@contextmanager
def restored(world: World) -> Iterator[Path]:
    """Restore the only volume's last backup beside it."""
    source, directory = world.objects["PersistentVolume"][0]["spec"]["local"], world.root / "restored"
    original, source["path"] = source["path"], str(directory)
    world.restore(world.plan())
    source["path"] = original
    yield directory
    shutil.rmtree(directory)


def start_sqlite(pod: Pod, file: Path, mode: str, megabytes: int) -> None:
    pod.start(sys.executable, databases.__file__, mode, file, megabytes)
    wait_until(Path(f"{file}.ready").exists, seconds=300, what="the database is filled")


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_sqlite_has_the_transactions_up_to_an_instant(world: World, mode: str) -> None:
    world.use_restic()
    file, counts = world.add_volume("data") / "db", [0]
    with running_pod(world, "data") as pod:
        start_sqlite(pod, file, mode, 100)
        for _ in range(BACKUPS):
            assert back_up(world, pod) == ""
            with restored(world) as directory:
                counts.append(databases.sqlite_transactions(directory / "db"))
    assert all(earlier < later for earlier, later in pairwise(counts))
    with closing(sqlite3.connect(file)) as database:
        assert database.execute("select count(*) from transfers").fetchone()[0] > counts[-1]


@pytest.mark.parametrize(("megabytes", "files"), [(1000, 0), (10, 100_000)])
def test_a_large_volume_is_intact_or_marked(world: World, megabytes: int, files: int) -> None:
    directory, saved = world.add_volume("data"), world.root / "saved"
    (world.root / "during-backup").write_text(f'rm -rf {saved}; mkdir {saved}; cp "${{@: -1}}"/db* {saved}')
    for number in range(files):
        (directory / str(number // 1000)).mkdir(exist_ok=True)
        (directory / str(number // 1000) / str(number)).write_text("content")
    try:
        with running_pod(world, "data") as pod:
            start_sqlite(pod, directory / "db", "wal", megabytes)
            for _ in range(3):
                assert back_up(world, pod) or databases.sqlite_transactions(saved / "db")
    finally:
        subprocess.run(["rm", "-rf", directory, saved], check=True)


class PostgreSql:
    """A server in a pod, with namespaces of its own."""

    def __init__(self, pod: Pod, directory: Path, socket: str) -> None:
        directory.chmod(0o777)
        Path(socket).chmod(0o777)
        self.options = ("-h", socket, "-U", "postgres")
        pod.start(
            "unshare", "--mount", "--pid", "--ipc", "--fork", "sh", "-c", SERVER, "sh", directory, POSTGRESQL, socket
        )
        ready = [f"{POSTGRESQL}/pg_isready", "-q", *self.options]
        wait_until(lambda: subprocess.call(ready) == 0, seconds=180, what="PostgreSQL accepts connections")

    def run(self, program: str, *arguments: str) -> str:
        return subprocess.check_output([f"{POSTGRESQL}/{program}", *self.options, *arguments], text=True, timeout=600)

    def transactions(self) -> int:
        count, last = self.run("psql", "-Atc", "select count(*), coalesce(max(id), 0) from pgbench_history").split("|")
        assert int(count) == int(last)
        return int(count)


@pytest.mark.optional
@pytest.mark.skipif(POSTGRESQL is None, reason="PostgreSQL is missing")
def test_postgresql_has_the_transactions_up_to_an_instant(world: World) -> None:
    world.use_restic()
    with tempfile.TemporaryDirectory() as socket, running_pod(world, "data") as pod:
        server = PostgreSql(pod, world.add_volume("data"), socket)
        server.run("pgbench", "--initialize", "--quiet", "--scale=5", "postgres")
        server.run("psql", "-c", "alter table pgbench_history add id serial")
        pod.start(f"{POSTGRESQL}/pgbench", *server.options, "--no-vacuum", "--time=7200", "postgres")
        for _ in range(BACKUPS):
            before = server.transactions()
            assert back_up(world, pod) == ""
            with restored(world) as directory, tempfile.TemporaryDirectory() as other, running_pod(world) as checker:
                copy = PostgreSql(checker, directory, other)
                copy.run("pg_amcheck", "--all", "--install-missing", "--heapallindexed")
                assert before < copy.transactions() < server.transactions()
                assert len(copy.run("psql", "-Atc", TOTALS).split()) == 1
