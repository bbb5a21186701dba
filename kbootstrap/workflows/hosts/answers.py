"""What hosts say of themselves, whatever the cluster's condition: of those that say nothing, why."""

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, TypeVar

from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.fact import Fact, Facts, read
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.access import reached
from kbootstrap.workflows.hosts.parallel import MAX_PARALLEL, on_all

CONNECT_SECONDS = 4.0
"""For a TCP connection, before the inventory's scale: two lost packets."""
MUCH_LONGER = 5
"""Times what most hosts took: whoever takes longer than that, and than LEAST_SECONDS, is not waited for."""
LEAST_SECONDS = 10.0
"""Before the inventory's scale. A host that swaps takes a few."""
LOG_IN_BY_HAND = "is it powered on, and does `ssh` to it work by hand?"

T = TypeVar("T")

Questions = Callable[[Host], Sequence[Fact[Any]]]
"""What is read from a host."""


@dataclass(frozen=True, slots=True)
class Unread:
    """Why a host could not be read, and what to do about it."""

    why: str
    hint: str


@dataclass(frozen=True, slots=True)
class Answers:
    """What was read, and why nothing was read from other hosts, both by host."""

    seen: Mapping[str, Facts]
    unread: Mapping[str, Unread]


def ask_all(cluster: Cluster, questions: Questions) -> Answers:
    """One round trip to every host that answers. Never raises because of the cluster's condition."""
    return _answers(ask_each(cluster, _reader(cluster, questions)))


def ask_each(cluster: Cluster, ask: Callable[[Connection], T]) -> dict[str, T | KbootstrapError]:
    """What `ask` gets from each host, or why it gets nothing.

    A host that hangs, as with a dead disk, does not hold up what the others say.
    """
    with reached(_impatient(cluster)) as (connections, failures):
        return {**failures, **_in_time(connections, ask, LEAST_SECONDS * cluster.settings.timeouts.of_daemons)}


def ask_through(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    questions: Questions,
    failures: Mapping[str, KbootstrapError] | None = None,
    at_once: int = MAX_PARALLEL,
) -> Answers:
    """The same through connections that are there already; `failures` says why there is none to other hosts."""
    ask = _reader(cluster, questions)
    return _answers({**(failures or {}), **on_all(connections, lambda _name, host: _asked(host, ask), at_once)})


def _reader(cluster: Cluster, questions: Questions) -> Callable[[Connection], Facts]:
    return lambda host: read(host, questions(cluster.host(host.name)))


def _answers(outcomes: Mapping[str, Facts | KbootstrapError]) -> Answers:
    seen = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, Facts)}
    unread = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, KbootstrapError)}
    return Answers(seen, {name: Unread(error.message, error.hint or LOG_IN_BY_HAND) for name, error in unread.items()})


def _in_time(
    connections: Mapping[str, Connection], ask: Callable[[Connection], T], least: float
) -> Mapping[str, T | KbootstrapError]:
    """What every host says, without those that take much longer than most."""
    if not connections:
        return {}
    began = time.monotonic()
    with ThreadPoolExecutor(max_workers=min(MAX_PARALLEL, len(connections))) as pool:
        asked = {name: pool.submit(_asked, host, ask) for name, host in connections.items()}
        for _ in islice(as_completed(asked.values()), len(asked) // 2 + 1):
            took = time.monotonic() - began
        patience = max(least, MUCH_LONGER * took)
        late = wait(asked.values(), timeout=patience - took).not_done
        for name in (name for name, future in asked.items() if future in late):
            connections[name].close()  # which ends the question
    return {
        name: _late(future.result(), patience) if future in late else future.result() for name, future in asked.items()
    }


def _late(outcome: object, patience: float) -> KbootstrapError:
    hint = outcome.hint if isinstance(outcome, KbootstrapError) else None
    return KbootstrapError(f"gave no answer within {patience:.0f} s, though most hosts answered", hint=hint)


def _impatient(cluster: Cluster) -> Cluster:
    """The same cluster; a host without power is given up earlier than by a run that must not miss one."""
    timeouts = cluster.settings.timeouts
    seconds = min(timeouts.connect_seconds, CONNECT_SECONDS * timeouts.scale)
    hasty = timeouts.model_copy(update={"connect_seconds": seconds})
    return replace(cluster, settings=cluster.settings.model_copy(update={"timeouts": hasty}))


def _asked(connection: Connection, ask: Callable[[Connection], T]) -> T | KbootstrapError:
    try:
        return ask(connection)
    except KbootstrapError as error:
        return error
    except (ValueError, LookupError) as error:  # a host so broken that its tools print something else
        return KbootstrapError(f"gave an answer that makes no sense: {error}", host=connection.name)
