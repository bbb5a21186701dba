"""When the recorded changes need a snapshot to be replayed on, and how the recorder gets one."""

from __future__ import annotations

import os
import time
from contextlib import suppress

from kbootstrap.agent.backup.config import COPY_SECONDS, LAST, LOCK, SERVICE, Config, report
from kbootstrap.agent.backup.prune import NOT_PRUNED
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.backup.state import State
from kbootstrap.agent.batch import lock, own_command
from kbootstrap.agent.files import Json, content, parse_object, unix_time
from kbootstrap.agent.programs import call
from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.agent.storage.recency import NO_QUORUM
from kbootstrap.agent.storage.retention import period_of

_CHAIN_SECONDS = 25 * 3600
"""The most changes to replay: a day, and an hour for a daily schedule to come first."""
_LISTING_SECONDS = 3600


def base_reason(state: State, stamp: str) -> str:
    """Say why the host's own chain needs a snapshot; empty if it does not."""
    if not stamp:
        return ""
    if state.get("based.local") != stamp:
        return "the chain, the keys or the version changed"
    if abs(time.time() - _last_snapshot(state)) > _CHAIN_SECONDS:
        return "the last one is older than a day"
    return "there are many changes to replay" if state.number("volume") > state.number("due") else ""


def is_first_of_day(state: State) -> bool:
    """Whether the host's chain has had no snapshot today. Retention keeps that one, so it can serve as a base."""
    return period_of("daily", _last_snapshot(state)) != period_of("daily", int(time.time()))


def _last_snapshot(state: State) -> int:
    return int((state.directory / "based.local").stat().st_mtime)


def targets_without_base(config: Config, stamp: str) -> list[str]:
    """Return the targets that accept changes, and have no snapshot for them."""
    state = State(config)
    return [
        name
        for name in config.targets
        if stamp and not state.has(f"error.{name}") and state.get(f"based.{name}") != stamp
    ]


def list_targets(config: Config) -> None:
    """List the targets hourly and after an outage, so that one that has lost its files gets a snapshot."""
    state, now = State(config), int(time.time())
    for name in config.targets:
        # A listing holds the lock of the backups, so it must not wait for a target that hangs.
        works = not state.has(f"error.{name}") and now - state.saved_until(name) < 2 * config.standby_seconds
        if works and state.has(f"based.{name}") and abs(now - state.number(f"listed.{name}")) > _LISTING_SECONDS:
            state.set(f"listed.{name}", now)  # also if it fails
            call(own_command("refresh", name), COPY_SECONDS)


def may_retry(last: Json, now: float, pause: int) -> bool:
    """After a failure, spend at most a tenth of the time on further attempts, and less while they would pile up."""
    with suppress(KeyError, TypeError, ValueError):
        if not last["ok"]:
            piles_up = NOT_PRUNED in last["error"] and NO_QUORUM not in last["error"]
            pause = max(10 * last["seconds"], 3600 if piles_up else pause)
            return abs(now - unix_time(last["at"])) > pause
    return True


def request_snapshot(source: Source) -> None:
    """Start a backup if the changes need one. If only its upload has failed, upload the same one again."""
    config, state = source.config, State(source.config)
    stamp = state.stamp(*source.tags())
    reason, targets = base_reason(state, stamp), targets_without_base(config, stamp)
    if not (reason or targets):
        state.clear("waiting")
        return
    if not state.has("waiting"):
        report(f"requesting a snapshot: {reason or f'the target {targets[0]} lacks one'}")
        state.set("waiting", int(time.time()))
    if source.unsettled_keys():
        state.clear("attempted")
        return
    if (descriptor := lock(config.path(LOCK))) is None:
        return  # the running backup may be the one
    os.close(descriptor)
    last = parse_object(content(config.path(LAST)))
    if NO_QUORUM in str(last.get("error")) and state.has(f"error.{LOCAL}"):
        return  # the member still has nothing new
    if state.get("attempted") == stamp and not may_retry(last, time.time(), config.retry_seconds):
        return
    if not reason and all(state.get(f"unsent.{name}") == f"{stamp} {last.get('id')}" for name in targets):
        # In a process of its own, which lowers its priority.
        call(own_command("resend"), 2 * COPY_SECONDS * len(config.targets))
    else:
        call(("systemctl", "start", "--no-block", SERVICE), 60)
