"""The daemon of continuous backups, and the report of its state. See docs/explanation/continuous-backups.md."""

from __future__ import annotations

import shutil
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from threading import Thread

from kbootstrap.agent.backup.bases import list_targets, request_snapshot
from kbootstrap.agent.backup.config import CACHE, METRIC_PREFIX, PREFIX, QUEUES, RECORDER_METRICS, Config, report
from kbootstrap.agent.backup.index import CHAINS
from kbootstrap.agent.backup.locations import Local
from kbootstrap.agent.backup.rounds import record_round
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.backup.upload import upload_changes
from kbootstrap.agent.batch import ERRORS, explained, lock
from kbootstrap.agent.storage.metrics import write_metrics
from kbootstrap.agent.storage.moments import History
from kbootstrap.agent.storage.names import CHANGES, LOCAL
from kbootstrap.agent.system import Failure, log, read


def record_changes(source: Source) -> None:
    """Record until the process is ended. Each target has a thread, so that one that hangs delays nothing else."""
    config, state, work = source.config, State(source.config), source.config.path(CHANGES, ".work")
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # there is nothing to clean up, and systemd takes this for success
    _prepare(config, state)
    uploads = (partial(upload_changes, source, name) for name in config.targets)
    tasks = (*uploads, partial(request_snapshot, source), partial(list_targets, config), source.clock.refresh)
    threads = dict.fromkeys(tasks, Thread())
    seconds = 1.0  # short rounds after a start or an error, so that success shows at once
    while state.directory.is_dir():  # after its deletion, systemd starts another recorder
        shutil.rmtree(work, ignore_errors=True)
        try:
            has_written = record_round(source, work, seconds)
            seconds = config.round_seconds if has_written else min(2 * seconds, config.round_seconds)
            state.clear(f"error.{LOCAL}")
        except ERRORS as error:
            state.record_error(LOCAL, error)
            seconds = 1
            time.sleep(2)
        for task, thread in threads.items():
            if not thread.is_alive():
                threads[task] = Thread(target=_attempt, args=(task,), daemon=True)
                threads[task].start()
        with suppress(*ERRORS):
            _write_metrics(config, state)


def _attempt(task: Callable[[], None]) -> None:
    try:
        task()
    except ERRORS as error:
        report(str(error).removeprefix(PREFIX))


def _prepare(config: Config, state: State) -> None:
    with explained(f"{config.path(CHANGES)} cannot be created"):
        state.directory.mkdir(parents=True, exist_ok=True)
    if lock(state.directory) is None:
        raise Failure(f"another etcd-backup is recording the changes on {config.host}")
    for queue in config.path(QUEUES).glob("*"):
        if queue.name not in config.targets:
            state.clear(*(file.name for file in state.directory.glob(f"*.{queue.name}")))
            shutil.rmtree(queue)
    with suppress(OSError):  # on a full disk, a round may free space
        state.set("started", int(time.time()))


def _write_metrics(config: Config, state: State) -> None:
    samples = {f"changes_{name}_timestamp_seconds": state.number(name) or None for name in ("gap", "waiting")}
    for name in (LOCAL, *config.targets):
        saved = state.saved_until(name) or state.number("started")
        samples[f'changes_saved_timestamp_seconds{{target="{name}"}}'] = saved
    write_metrics(Path(config.metrics, RECORDER_METRICS), METRIC_PREFIX, samples)


def show_changes(config: Config) -> None:
    """Print the state of the recorder, and the known chains."""
    state, owner = State(config), config.owner()
    log(f"now {int(time.time())}\nowner {owner}")
    for name in filter(state.has, ("started", "waiting", "gap")):
        log(f"{name} {state.get(name)}")
    for name in (LOCAL, *config.targets) if state.has("started") else ():
        log(f"saved {name} {state.saved_until(name) or state.number('started')} {state.get(f'error.{name}')}")
        if not state.saved_until(name):
            log(f"awaited {name}")
    for chain in History((), Local(config).segments(), owner).chains():
        log(f"chain {LOCAL} {chain}")
    for name in config.targets:
        for line in read(str(config.path(CACHE, name, CHAINS))).splitlines():
            log(f"chain {name} {line}")
