"""Whether the member can be defragmented now. Functions raise Failure."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable

from kbootstrap.agent.client import Client
from kbootstrap.agent.defrag.config import Config
from kbootstrap.agent.etcd import health_problems, sync_problems
from kbootstrap.agent.files import Json
from kbootstrap.agent.loop import Loop
from kbootstrap.agent.programs import call
from kbootstrap.agent.results import CheckOutcome
from kbootstrap.agent.system import Failure
from kbootstrap.agent.tls import Tls


def mib(size: int) -> str:
    """Format a number of bytes."""
    return f"{size / 2**20:.0f} MiB"


def read_status(config: Config) -> Json:
    """Return the status of the member, which must have a leader."""
    status = config.member.status()
    if not status.get("leader"):
        raise Failure(f"the etcd member of {config.host} has no leader")
    return status


def has_alarm(status: Json, kind: str) -> bool:
    """Whether a member's status has an alarm: NOSPACE or CORRUPT."""
    return any(f"alarm:{kind}" in error for error in status.get("errors", ()))


def check(config: Config) -> tuple[Json, str]:
    """Require health and free space. Return the member's status and its data directory."""
    status = read_status(config)
    if has_alarm(status, "CORRUPT"):
        raise Failure("etcd has a CORRUPT alarm")
    await_health(config, config.check_seconds, with_apiservers=not has_alarm(status, "NOSPACE"))
    data = call(("sh", "-c", f'printf %s "{config.data}"'), config.recovery_seconds)
    free, needed = shutil.disk_usage(f"{data}/member/snap").free, status["dbSizeInUse"] * 11 // 10 + config.spare
    if free < needed:
        raise Failure(
            f"{data} has {mib(free)} free, and the copy of the database needs {mib(needed)}: free up space there"
        )
    return status, data


def await_health(config: Config, seconds: int, *, with_apiservers: bool) -> None:
    """Wait for all etcd members, and then for the apiservers."""
    _wait("not all etcd members are healthy and in sync", lambda: _member_problems(config), seconds)
    if with_apiservers:
        _wait("not all apiservers are ready", lambda: _apiserver_problems(config), seconds)


def _wait(failure: str, find: Callable[[], list[str]], seconds: int) -> None:
    deadline = time.monotonic() + seconds
    while problems := find():
        if time.monotonic() >= deadline:
            raise Failure("\n".join((f"{failure}:", *problems)))
        time.sleep(1)


def _member_problems(config: Config) -> list[str]:
    """The gate that every operation on etcd uses."""
    try:
        unhealthy = health_problems(config.member.of_all("health"), ignores_alarms=True)
        return unhealthy or sync_problems(config.member.of_all("status"), config.members)
    except Failure as error:
        return [str(error)]


def _apiserver_problems(config: Config) -> list[str]:
    clients = {url: Client(url, Tls(config.ca), keep_alive=False) for url in config.apiservers}
    results = Loop().check(clients, config.check_seconds)
    return [f"{url}: {result.reason}" for url, result in results.items() if result.outcome is not CheckOutcome.OK]
