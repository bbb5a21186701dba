"""The commands of `etcd-defrag`."""

from __future__ import annotations

import os
import time
from collections.abc import Callable

from kbootstrap.agent.batch import USAGE_EXIT_CODE, Exit, batch_job, explained, own_command
from kbootstrap.agent.defrag.checks import await_health, check, has_alarm, mib, read_status
from kbootstrap.agent.defrag.config import Config
from kbootstrap.agent.etcd import is_leader
from kbootstrap.agent.files import Json
from kbootstrap.agent.programs import call
from kbootstrap.agent.runs import Postponed, host_lock, require_no_run
from kbootstrap.agent.system import Failure, log, read, remove, write

_USAGE = """usage:
etcd-defrag check      check that the member can be defragmented now
etcd-defrag run        check, and defragment it; the caller holds the cluster lock
etcd-defrag scheduled  if enough space is unused, wait for the other members and call `turn` (for systemd)
etcd-defrag turn       take this host's lock and call `run`, unless kbootstrap is running
etcd-defrag resume     start the units that a failed or killed run has left stopped (for systemd)"""


def main(config: Config, arguments: list[str]) -> None:
    """Run a command."""
    commands: dict[str, Callable[[Config], object]]
    commands = {"check": check, "run": _run, "scheduled": _scheduled, "turn": _turn, "resume": _resume}
    with batch_job():
        if len(arguments) != 1 or arguments[0] not in commands:
            raise Exit(_USAGE, USAGE_EXIT_CODE)
        try:
            commands[arguments[0]](config)
        except Postponed as reason:
            log(f"not defragmenting: {reason}")


def _run(config: Config) -> None:
    (before, data), seconds = check(config), config.member_seconds
    units = () if has_alarm(before, "NOSPACE") else config.to_stop  # an apiserver might not start while it cannot write
    if units:
        write(config.stopped, " ".join(units) + "\n")
    if clients := [unit for unit in units if unit != config.etcd_unit]:
        call(("systemctl", "stop", *clients), seconds)
    _move_leadership(config)
    if config.etcd_unit in units:
        call(("systemctl", "stop", config.etcd_unit), seconds)
        as_owner = ("setpriv", f"--reuid={config.user}", f"--regid={config.user}", "--clear-groups")
        call((*as_owner, config.etcdutl, "defrag", f"--data-dir={data}"), seconds)
    else:
        config.member.call("defrag", seconds=seconds)
    _resume(config)
    with explained("after the defragmentation"):
        await_health(config, config.recovery_seconds, with_apiservers=bool(units))
    time.sleep(config.settle_seconds if units else 0)
    log(f"defragmented its etcd database from {mib(before['dbSize'])} to {mib(read_status(config)['dbSize'])}")


def _move_leadership(config: Config) -> None:
    if is_leader(status := read_status(config)):
        members = config.member.query("member", "list")["members"]
        if others := [member["ID"] for member in members if member["ID"] != status["leader"]]:
            config.member.call("move-leader", f"{others[0]:x}")


def _resume(config: Config) -> None:
    if units := read(config.stopped).split():
        call(("systemctl", "start", "--no-block", *units), config.recovery_seconds)
        remove(config.stopped)


def _require_due(config: Config) -> Json:
    status = read_status(config)
    if has_alarm(status, "NOSPACE"):
        raise Failure('etcd has a NOSPACE alarm: run "kbootstrap etcd defrag --compact"')
    size, unused = status["dbSize"], status["dbSize"] - status["dbSizeInUse"]
    if unused < config.min_unused_bytes or 100 * unused < size * config.min_unused_percent:
        raise Postponed(f"only {mib(unused)} of {mib(size)} are unused")
    return status


def _scheduled(config: Config) -> None:
    require_no_run(config.runs)
    if is_leader(_require_due(config)):
        time.sleep(config.leader_delay)
    # The lease outlasts the defragmentation, during which this member cannot renew it.
    mutex = ("lock", f"--ttl={2 * config.member_seconds}", "/kbootstrap/etcd-defrag")
    os.execvp(config.etcdctl[0], [*config.etcdctl, *mutex, "--", *own_command("turn")])  # noqa: S606


def _turn(config: Config) -> None:
    require_no_run(config.runs)
    with host_lock(config.runs, config.host, "etcd defrag"):
        _require_due(config)
        _run(config)
