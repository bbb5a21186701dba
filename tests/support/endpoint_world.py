"""The endpoint on a simulated clock: the agent's real decisions on every host, and a model of keepalived and nginx."""

import heapq
import random
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

from kbootstrap.agent.endpoint import rules
from kbootstrap.agent.endpoint.health import Health, choose
from kbootstrap.agent.fitness import main as fitness_job
from kbootstrap.agent.fitness.rules import rules_of
from kbootstrap.agent.results import CheckOutcome, Result
from kbootstrap.components.endpoint import fitness
from kbootstrap.model.cluster import Role
from kbootstrap.model.reference import ports
from tests.support.golden.contexts import cluster, hosts

ADVERT_SECONDS, RELOAD_SECONDS = 0.25, 0.2


@cache
def topology(control_planes=3, etcd=0, workers=0, balancers=0, stacked=None):
    """A cluster with a VIP. Without `etcd` hosts, the first `stacked` control-plane hosts have the members, or all."""
    plain = hosts("cp", 11, control_planes, frozenset({Role.CONTROL_PLANE}))
    members = hosts("cp", 11, 0 if etcd else stacked or control_planes, frozenset({Role.CONTROL_PLANE, Role.ETCD}))
    others = (("etcd", 31, etcd, Role.ETCD), ("w", 21, workers, Role.WORKER), ("lb", 41, balancers, Role.LOAD_BALANCER))
    rest = (host for name, first, number, role in others for host in hosts(name, first, number, frozenset({role})))
    endpoint = {"mode": "external" if balancers else "vip", "vip": "198.18.0.100"}
    return cluster((*members, *plain[len(members) :], *rest), {"endpoint": endpoint})


@dataclass
class Check:
    """What the agent's loop returns for a started check."""

    world: World
    outcome: CheckOutcome
    ends: float

    @property
    def result(self):
        return Result(self.outcome, self.outcome.name) if self.world.now >= self.ends else None

    def expire(self):
        pass


@dataclass(eq=False)
class Machine:
    """A daemon is `up`, `dead` or `hung`; an apiserver may also be `unready`."""

    name: str
    side: int = 0
    boots: int = 0
    is_on: bool = True
    daemons: dict = field(default_factory=lambda: dict.fromkeys(("apiserver", "etcd", "nginx"), "up"))
    primary: list = field(default_factory=list)
    trackers: dict = field(default_factory=dict)
    holds: bool = False
    heard: float = 0


class World:
    """Hosts on the same `side` reach each other."""

    def __init__(self, of, seed=0):
        self.cluster, self.chance, self.now = of, random.Random(seed), 0.0
        self.machines = {host.name: Machine(host.name) for host in of.hosts}
        self.at = {str(host.address): self.machines[host.name] for host in of.hosts}
        self.apiservers = [self.machines[host.name] for host in of.control_planes]
        self.candidates = [self.machines[host.name] for host in of.vip_hosts]
        self.connections = Counter()
        """The checks that reached a port of another host, by that port."""
        self._events, self._order = [], count()

    @contextmanager
    def running(self):
        with patch.multiple(fitness_job, monotonic=lambda: self.now, Client=_client):
            for machine in self.candidates:
                self.boot(machine)
            yield self.wait(5)

    def wait(self, seconds):
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            self.now, _, machine, boots, process = heapq.heappop(self._events)
            if machine.is_on and machine.boots == boots:
                heapq.heappush(self._events, (next(process), next(self._order), machine, boots, process))
        self.now = end
        return self

    def boot(self, machine):
        machine.is_on, machine.boots, machine.holds, machine.heard = True, machine.boots + 1, False, self.now
        machine.daemons = dict.fromkeys(machine.daemons, "up")
        if machine in self.candidates:
            machine.primary, machine.trackers = [*self.apiservers], {}
            config = fitness.config_of(self.cluster, self.cluster.host(machine.name))
            checks = (self._track(machine, name, rule) for name, rule in rules_of(config).items())
            for process in (self._watch(machine), self._vrrp(machine), *checks):
                start = self.now + self.chance.random()
                heapq.heappush(self._events, (start, next(self._order), machine, machine.boots, process))

    def reaches(self, one, other):
        return one.is_on and other.is_on and one.side == other.side

    def readyz(self, client, server):
        if not self.reaches(client, server):
            return CheckOutcome.UNREACHED
        members = [self.machines[host.name] for host in self.cluster.etcd_members]
        has_quorum = 2 * sum(self.reaches(server, one) and one.daemons["etcd"] == "up" for one in members) > len(
            members
        )
        outcomes = {"dead": CheckOutcome.REFUSED, "hung": CheckOutcome.SLOW, "unready": CheckOutcome.ERROR}
        return outcomes.get(server.daemons["apiserver"], CheckOutcome.OK if has_quorum else CheckOutcome.ERROR)

    def upstreams(self, machine):
        """The apiservers that may get a new connection. nginx passes it on until one accepts, last to the backups."""
        accepting = [one for one in self.apiservers if self.readyz(machine, one) not in _REJECTED]
        return [one for one in accepting if one in machine.primary] or accepting

    def holders(self, side):
        return [one for one in self.candidates if one.is_on and one.side == side and one.holds]

    def _watch(self, machine):
        names = [server.name for server in self.apiservers]
        state, health = rules.State(dict.fromkeys(names, rules.History())), dict.fromkeys(names, Health())
        while True:
            began, outcomes = self.now, {server.name: self.readyz(machine, server) for server in self.apiservers}
            yield began + max(_seconds(outcome, rules.CHECK_TIMEOUT) for outcome in outcomes.values())
            results = {name: Result(outcome, outcome.name) for name, outcome in outcomes.items()}
            state, actions = rules.decide(state, rules.Round(results, {}, health, ()), self.now, 1, 1)
            health |= actions.changes
            if (chosen := [self.machines[name] for name in choose(health, ())]) != machine.primary:
                yield self.now + RELOAD_SECONDS
                machine.primary = chosen
            yield max(self.now, began + actions.interval)

    def _track(self, machine, name, rule):
        started = []

        def start(client, timeout):
            outcome = self._respond(machine, client)
            started.append(Check(self, outcome, self.now + _seconds(outcome, timeout)))
            return started[-1]

        tracker = machine.trackers[name] = fitness_job.Tracker(
            rule, SimpleNamespace(ca=""), SimpleNamespace(start=start)
        )
        while True:
            if tracker.advance():
                started.clear()
            yield min((check.ends for check in started if check.ends > self.now), default=tracker.due)

    def _respond(self, machine, client):
        scheme, _, location = client.url.partition("://")
        if scheme == "tcp":
            address, port = location.split(":")
            is_reached = self.reaches(machine, self.at[address])
            self.connections[int(port)] += is_reached
            return CheckOutcome.OK if is_reached else CheckOutcome.UNREACHED
        if machine.daemons["nginx"] != "up":
            return CheckOutcome.SLOW if machine.daemons["nginx"] == "hung" else CheckOutcome.REFUSED
        if scheme == "greeting":
            return CheckOutcome.OK
        if client.server is None or self.readyz(machine, client.server) is CheckOutcome.REFUSED:
            client.server = self.chance.choice(self.upstreams(machine) or [None])
        outcome = self.readyz(machine, client.server) if client.server else CheckOutcome.REFUSED
        return CheckOutcome.SLOW if outcome is CheckOutcome.UNREACHED else outcome

    def _vrrp(self, machine):
        """RFC 9568, section 6.4, without preemption. A failed check is keepalived's state FAULT."""
        rank = self.candidates.index(machine)
        while True:
            is_fit = machine.daemons["nginx"] != "dead" and all(one.verdict.is_fit for one in machine.trackers.values())
            others = [one for one in self.holders(machine.side) if one is not machine]
            if not is_fit or others or machine.holds:
                machine.heard = self.now
            outranked = any(self.candidates.index(one) < rank for one in others)
            is_due = self.now - machine.heard > (3 + rank / 25) * ADVERT_SECONDS
            machine.holds = is_fit and (is_due or (machine.holds and not outranked))
            yield self.now + ADVERT_SECONDS


_REJECTED = (CheckOutcome.REFUSED, CheckOutcome.UNREACHED)
LOGGED_PORTS = (ports.KUBELET, ports.ETCD_CLIENT, 6443)
"""Their servers log each connection that ends without a TLS handshake."""


def _seconds(outcome, timeout):
    return timeout if outcome in (CheckOutcome.SLOW, CheckOutcome.UNREACHED) else 0.001


def _client(url, _tls):
    """A client keeps its connection through nginx, and so its apiserver."""
    client = SimpleNamespace(url=url, server=None)
    client.close = lambda: setattr(client, "server", None)
    return client
