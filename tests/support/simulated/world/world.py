"""All hosts, and the time."""

import copy
import time
from contextlib import suppress
from typing import NamedTuple

from tests.support.simulated.shell import builtin, files, filters  # noqa: F401 (they register programs)
from tests.support.simulated.shell.interpreter import Shell
from tests.support.simulated.shell.syntax import Unsupported
from tests.support.simulated.world import backups, controllers, etcd, etcdctl, kubectl, system, systemd  # noqa: F401
from tests.support.simulated.world.host import Host

MAX_ROUNDS = 20
MAX_SLEEP = 100


class Session(NamedTuple):
    """A command that waits for its connection to end, and then runs `rest`."""

    host: str
    command: str
    arguments: list
    variables: dict
    rest: list


class World:
    def __init__(self):
        self.hosts, self.sessions = {}, []
        self.now, self.serial, self.sleeps = float(int(time.time())), 1000, 0
        self.is_settled, self._is_settling = True, False
        self.apiservers = {}
        """Which are ready, as far as it was tested since etcd last settled."""
        self.partitioned = ()
        """The lost hosts that still have power, according to their BMC."""
        self.run_other_task = None
        """While a command runs: lets one of its concurrent tasks run, and returns whether there was one."""

    def copy(self):
        other = copy.copy(self)
        other.hosts = {name: host.copy(other) for name, host in self.hosts.items()}
        other.sessions, other.apiservers, other.run_other_task = [*self.sessions], {}, None
        return other

    def add_host(self, name, address):
        self.hosts[name] = Host(self, name, address).install_os()
        return self.hosts[name]

    def new_id(self):
        self.serial += 1
        return self.serial

    def processes(self, name):
        return [(host, one) for host in self.hosts.values() for one in host.processes.values() if one.name == name]

    def end_session(self, session):
        self.sessions.remove(session)
        if (host := self.hosts[session.host]).is_on:
            shell = Shell(host)
            shell.arguments, shell.variables = session.arguments, {**session.variables}
            shell.finish(("sequence", session.rest))
            self.settle()

    def sleep(self, seconds):
        """Let time pass. Nothing changes by itself, so repeated sleeps grow: a vain wait ends after a few polls."""
        self.settle(force=True)
        if not (self.run_other_task and self.run_other_task()):
            self.sleeps += 1
            self.now += max(seconds, min(MAX_SLEEP, 5.0 ** min(self.sleeps - 3, 3)))

    def settle(self, *, force=False):
        """Let the daemons react to what has changed, until nothing changes any more. `force` is for changed files."""
        if (self.is_settled and not force) or self._is_settling:
            return
        self._is_settling = True
        try:
            for host in self.hosts.values():
                for unit in [unit for unit, error in host.units.items() if error]:
                    with suppress(OSError):
                        systemd.start(host, unit)
            for _ in range(MAX_ROUNDS):
                self.is_settled = True
                etcd.settle(self)
                self.apiservers = {}
                controllers.settle(self)
                if self.is_settled:
                    return
            raise Unsupported("daemons that never settle")
        finally:
            self._is_settling = False
