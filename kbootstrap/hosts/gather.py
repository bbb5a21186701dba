"""Gather facts from hosts in any cluster state, and record why some hosts could not be read."""

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any

from kbootstrap.errors import KbootstrapError, Problem
from kbootstrap.facts.fact import PATIENCE, Fact, Facts, read_facts, read_missing
from kbootstrap.facts.installed.membership import MEMBERSHIP_FACTS
from kbootstrap.facts.system.boot import ShuttingDown
from kbootstrap.hosts.connect import connect_unidentified
from kbootstrap.hosts.identity import ClusterIdentity, as_failure, identify
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import MAX_PARALLEL, on_all

CONNECT_SECONDS = 4.0
"""The TCP connect timeout before the inventory's scale is applied. Allows for two lost packets."""
SLOW_HOST_FACTOR = 5
"""A host is abandoned if it takes this many times longer than most hosts, and longer than MIN_WAIT_SECONDS."""
MIN_WAIT_SECONDS = 10.0
"""The minimum wait before the inventory's scale is applied. A swapping host takes a few seconds."""
SSH_HINT = "is it powered on, and does `ssh` to it work by hand?"
_SHUTTING_DOWN = KbootstrapError("it is shutting down", hint="try again once it has booted")


FactsOfHost = Callable[[Host], Sequence[Fact[Any]]]
"""A callback that returns the facts to read from a host."""
FollowUp = Callable[[Mapping[str, Facts]], Mapping[str, Sequence[Fact[Any]]]]
"""A callback that derives, from the facts of all hosts that were read, more facts to read from some of them."""


@dataclass(frozen=True, slots=True)
class ReadFailure:
    """Why a host could not be read, and what to do about it."""

    reason: str
    hint: str


@dataclass(frozen=True, slots=True)
class GatheredFacts:
    """The facts of the hosts that were read, and the reasons for those that were not, both keyed by host."""

    seen: Mapping[str, Facts]
    unread: Mapping[str, ReadFailure]
    identity: ClusterIdentity = field(default_factory=ClusterIdentity)
    mismatches: Mapping[str, Problem] = field(default_factory=dict)
    """The hosts that count as unread because their address leads to another machine."""


def gather_facts(cluster: Cluster, facts_of: FactsOfHost) -> GatheredFacts:
    """Read facts in one round trip per reachable host. Never raises because of the cluster's state."""
    with connect_unidentified(with_short_timeout(cluster)) as (connections, failures):
        return gather_and_identify(cluster, connections, failures, facts_of)


def gather_and_identify(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    failures: Mapping[str, KbootstrapError],
    facts_of: FactsOfHost,
) -> GatheredFacts:
    """Like `gather_facts`, over new connections. `failures` holds the connection errors of the other hosts."""
    read = _reader(cluster, lambda host: (*facts_of(host), ShuttingDown(), *MEMBERSHIP_FACTS))
    return without_mismatches(cluster, _answers({**failures, **_query_with_timeout(cluster, connections, read)}))


def follow_up(
    cluster: Cluster, connections: Mapping[str, Connection], gathered: GatheredFacts, then: FollowUp
) -> GatheredFacts:
    """Patiently read the facts that `then` asks for, until it asks for no others. None is read a third time."""
    asked: set[tuple[str, Fact[Any]]] = set()
    while True:
        wanted = {name: [f for f in facts if (name, f) not in asked] for name, facts in then(gathered.seen).items()}
        if not any(wanted.values()):
            return gathered
        asked |= {(name, fact) for name, facts in wanted.items() for fact in facts}
        gathered = read_more(cluster, connections, gathered, wanted, patient=True)


def read_more(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    gathered: GatheredFacts,
    wanted: Mapping[str, Sequence[Fact[Any]]],
    *,
    patient: bool = False,
) -> GatheredFacts:
    """Add the `wanted` facts, by host. A host that does not respond now counts as unread."""

    def read(host: Connection) -> Facts:
        return read_facts(host, wanted[host.name], patient=patient)

    hosts = {name: connections[name] for name, facts in wanted.items() if facts}
    more = _answers(_query_with_timeout(cluster, hosts, read, PATIENCE if patient else 1))
    kept = {name: facts for name, facts in gathered.seen.items() if name not in more.unread}
    merged = {name: facts.merged(more.seen[name]) if name in hosts else facts for name, facts in kept.items()}
    return replace(gathered, seen=merged, unread={**gathered.unread, **more.unread})


def without_mismatches(cluster: Cluster, facts: GatheredFacts) -> GatheredFacts:
    """Identify the hosts by their MEMBERSHIP_FACTS, and count those as unread that are other machines."""
    identified = identify(cluster, facts.seen)
    own = _answers({**facts.seen, **{name: as_failure(problem) for name, problem in identified.mismatches.items()}})
    return GatheredFacts(own.seen, {**facts.unread, **own.unread}, identified.identity, identified.mismatches)


def query_hosts[T](cluster: Cluster, query: Callable[[Connection], T]) -> dict[str, T | KbootstrapError]:
    """Call a function on the connection to each host and return its result or error.

    A host that hangs, for example on a dead disk, does not block the results of the others.
    """
    with connect_unidentified(with_short_timeout(cluster)) as (connections, failures):
        read = _query_with_timeout(cluster, connections, _reader(cluster, lambda _host: MEMBERSHIP_FACTS))
        failures |= {name: error for name, error in read.items() if isinstance(error, KbootstrapError)}
        failures |= {
            name: as_failure(problem) for name, problem in identify(cluster, _answers(read).seen).mismatches.items()
        }
        own = {name: connection for name, connection in connections.items() if name not in failures}
        return {**failures, **_query_with_timeout(cluster, own, query)}


def gather_facts_over(
    cluster: Cluster,
    connections: Mapping[str, Connection],
    facts_of: FactsOfHost,
    failures: Mapping[str, KbootstrapError] | None = None,
    max_parallel: int = MAX_PARALLEL,
    known: Mapping[str, Facts] | None = None,
) -> GatheredFacts:
    """Read facts over existing connections. `failures` holds the connection errors of the other hosts.

    The `known` facts, by host, are not read again, and are part of the result.
    """

    def query(host: Connection) -> Facts:
        return read_missing(host, facts_of(cluster.host(host.name)), (known or {}).get(host.name, Facts()))

    return _answers({**(failures or {}), **on_all(connections, lambda _name, host: _query(host, query), max_parallel)})


def _reader(cluster: Cluster, facts_of: FactsOfHost) -> Callable[[Connection], Facts]:
    return lambda host: read_facts(host, facts_of(cluster.host(host.name)))


def _answers(outcomes: Mapping[str, Facts | KbootstrapError]) -> GatheredFacts:
    """A host that is known to be shutting down counts as unread: nothing may depend on it, or start its daemons."""
    outcomes = {
        name: _SHUTTING_DOWN if isinstance(outcome, Facts) and outcome.get(ShuttingDown(), False) else outcome
        for name, outcome in outcomes.items()
    }
    facts = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, Facts)}
    unread = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, KbootstrapError)}
    return GatheredFacts(
        facts, {name: ReadFailure(error.message, error.hint or SSH_HINT) for name, error in unread.items()}
    )


def _query_with_timeout[T](
    cluster: Cluster, connections: Mapping[str, Connection], query: Callable[[Connection], T], patience: int = 1
) -> Mapping[str, T | KbootstrapError]:
    """Query every host, and give up on those that take much longer than most."""
    if not connections:
        return {}
    began = time.monotonic()
    with ThreadPoolExecutor(max_workers=min(MAX_PARALLEL, len(connections))) as pool:
        futures = {name: pool.submit(_query, host, query) for name, host in connections.items()}
        for _ in islice(as_completed(futures.values()), len(futures) // 2 + 1):
            elapsed = time.monotonic() - began
        timeout = max(patience * MIN_WAIT_SECONDS * cluster.settings.timeouts.of_daemons, SLOW_HOST_FACTOR * elapsed)
        late = wait(futures.values(), timeout=timeout - elapsed).not_done
        for name in (name for name, future in futures.items() if future in late):
            connections[name].close()  # aborts the query
    return {
        name: _timeout_error(future.result(), timeout) if future in late else future.result()
        for name, future in futures.items()
    }


def _timeout_error(outcome: object, timeout: float) -> KbootstrapError:
    hint = outcome.hint if isinstance(outcome, KbootstrapError) else None
    return KbootstrapError(f"did not respond within {timeout:.0f} s, although most hosts did", hint=hint)


def with_short_timeout(cluster: Cluster) -> Cluster:
    """Return the cluster with its connect timeout capped at CONNECT_SECONDS, scaled, so dead hosts fail quickly."""
    timeouts = cluster.settings.timeouts
    seconds = min(timeouts.connect_seconds, CONNECT_SECONDS * timeouts.scale)
    shorter = timeouts.model_copy(update={"connect_seconds": seconds})
    return replace(cluster, settings=cluster.settings.model_copy(update={"timeouts": shorter}))


def _query[T](connection: Connection, query: Callable[[Connection], T]) -> T | KbootstrapError:
    try:
        return query(connection)
    except KbootstrapError as error:
        return error
    except (ValueError, LookupError) as error:  # a badly broken host whose tools print unexpected output
        return KbootstrapError(f"returned output that cannot be parsed: {error}", host=connection.name)
