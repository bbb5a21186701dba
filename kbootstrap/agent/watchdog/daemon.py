"""Watches one daemon, and kills it when the rules say so."""

from __future__ import annotations

import os
import re
import signal
from contextlib import suppress

from kbootstrap.agent.client import Client
from kbootstrap.agent.loop import Check, Loop
from kbootstrap.agent.results import CheckOutcome
from kbootstrap.agent.system import Failure, children, log, read, remove, write
from kbootstrap.agent.tls import Tls
from kbootstrap.agent.watchdog.config import Config
from kbootstrap.agent.watchdog.processes import MainProcess, is_busy, main_processes, sample_process
from kbootstrap.agent.watchdog.rules import (
    PROBE_INTERVAL,
    TIMEOUT,
    Sample,
    Suspicion,
    assess,
    may_kill_apiserver,
    may_kill_etcd,
)


class Daemon:
    """A unit's main process, for as long as it exists. Checks run in the background, between the rounds."""

    def __init__(self, unit: str, pid: int, config: Config, loop: Loop) -> None:
        self._unit, self._pid, self._config, self._loop = unit, pid, config, loop
        self._url, self._marker, self._tls = config.units[unit], f"{config.directory}/{unit}", Tls()
        self._suspicion, self._rounds, self._times_out = Suspicion(), 0, False
        self._probe: Check | None = None
        self._inquiry: list[Check] = []
        """Checks of the daemon itself, then of its peers."""

    def round(self) -> bool:
        """Observe the daemon, and act. Return whether its process still exists. Raises Failure."""
        if not (sample := self._sample()):
            remove(self._marker)
            return False
        suspicion = assess(self._suspicion, sample)
        if sample.is_on_timer and suspicion.score >= TIMEOUT:
            # keepalived has no timer in its fault state. Its event loop handles this signal, to no effect.
            _send(signal.SIGCHLD, sample)
        if not suspicion.reason:
            self._inquiry = []
        elif self._may_kill(suspicion):
            self._kill(sample, suspicion.reason)
            suspicion, self._inquiry = Suspicion(), []
        if suspicion.is_reported and not self._suspicion.is_reported:
            if self._is_active():
                write(self._marker, "")
            else:
                suspicion = Suspicion()
        elif self._suspicion.is_reported and not suspicion.is_reported:
            remove(self._marker)
        self._suspicion = suspicion
        return True

    def _sample(self) -> Sample | None:
        if not (main := sample_process(self._pid)):
            return None
        workers = children(self._pid) if self._unit in self._config.with_workers else ()
        processes = [main, *filter(None, map(sample_process, workers))]
        self._rounds += 1
        if self._probe and self._probe.result:
            self._times_out, self._probe = self._probe.result.outcome is CheckOutcome.SLOW, None
        if self._url and not self._probe and (self._times_out or self._rounds % PROBE_INTERVAL == 0):
            self._probe = self._check(self._url, self._tls)
        is_on_timer = self._unit in self._config.on_timer
        return Sample(processes, self._times_out, self._times_out and is_busy(processes), is_on_timer)

    def _check(self, url: str, tls: Tls) -> Check:
        return self._loop.start(Client(url, tls, keep_alive=False), TIMEOUT * self._config.scale)

    def _may_kill(self, suspicion: Suspicion) -> bool:
        is_etcd = self._unit == self._config.etcd_unit
        if not is_etcd and self._unit != self._config.apiserver_unit:
            return True
        if not self._inquiry:
            urls, tls = self._etcd_peers() if is_etcd else (self._config.apiserver_peers, self._tls)
            self._inquiry = [self._check(self._url, self._tls), *(self._check(url, tls) for url in urls)]
        own, *peers = (check.result.outcome if check.result else None for check in self._inquiry)
        if None not in peers and (own or suspicion.frozen):
            self._inquiry[0].expire()
            self._inquiry = []
        return (may_kill_etcd if is_etcd else may_kill_apiserver)(suspicion, own, peers)

    def _etcd_peers(self) -> tuple[list[str], Tls]:
        config = self._config
        if not (members := re.findall(r"https://([0-9.]+)", read(config.etcd_members))):
            raise Failure(f"{config.etcd_members} lists no members, so the quorum is unknown")
        peers = (member for member in members if member != config.address)
        urls = [f"https://{peer}:{config.etcd_port}/health?exclude=NOSPACE" for peer in peers]
        return urls, Tls(config.etcd_ca, tuple(config.etcd_client))

    def _is_active(self) -> bool:
        return main_processes([self._unit], self._config.scale)[self._unit] == MainProcess(self._pid, True)

    def _kill(self, sample: Sample, reason: str) -> None:
        if self._is_active():
            _send(signal.SIGKILL, sample)
            log(f"{self._unit}: restarting, because {reason}")


def _send(number: int, sample: Sample) -> None:
    for process in sample.processes:
        with suppress(ProcessLookupError):
            os.kill(process.pid, number)
