"""Installs jobs of the agent: the zipapp, and each job's configuration, commands and unit."""

import json
import shlex
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from math import ceil
from pathlib import PurePosixPath
from typing import NamedTuple

from kbootstrap.components.agent_archive import archive, code_digest
from kbootstrap.components.service import NODE_OOM_SCORE, STRICT_SANDBOX, Service
from kbootstrap.facts.system.python import HAS_PYTHON, NO_PYTHON, PYTHON, REINSTALL, ZIPAPP
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File, SharedFile
from kbootstrap.steps.step import Step, quote

WATCHDOG_SECONDS = 20
"""The silence after which systemd restarts a job, before scaling. It exceeds a heartbeat plus a program's timeout."""


def _python_check(refusal: str) -> str:
    return f"{HAS_PYTHON.command} 2>/dev/null || {{ echo {quote(refusal)} >&2; exit 1; }}"


_REQUIRE_PYTHON = Command(
    "check that Python can run the agent",
    _python_check(f"{NO_PYTHON}, so the host keeps its present programs; {REINSTALL}"),
    unless=HAS_PYTHON.command,
    shown=False,
)


def zipapp() -> Step:
    """Write the agent. The packages' phase does that first, since the phases of the jobs run side by side."""
    return SharedFile(ZIPAPP, archive())


@dataclass(frozen=True, slots=True)
class Job:
    """A subpackage of `kbootstrap.agent`, and the path of its configuration on a host."""

    name: str
    config: PurePosixPath

    def install(self, config: NamedTuple) -> list[Step]:
        """Write the zipapp and the configuration. That has a digest of the job's code, so it is a unit's only input."""
        text = json.dumps({"code": code_digest(self.name), "config": config._asdict()}, indent=2)
        return [_REQUIRE_PYTHON, zipapp(), File(self.config, f"{text}\n".encode())]

    def deliver(self, config: NamedTuple, directory: str) -> tuple[str, str]:
        """For a host that may lack the agent: return a script that writes this job to a directory, and its command."""
        files = {"agent.pyz": archive(self.name), self.config.name: json.dumps({"config": config._asdict()}).encode()}
        lines = (
            f"printf %s {b64encode(data).decode()} | base64 -d >{directory}/{name}\n" for name, data in files.items()
        )
        check = _python_check(f"{NO_PYTHON}; {REINSTALL}")
        command = f"{' '.join(PYTHON)} {directory}/agent.pyz {self.name} {directory}/{self.config.name}"
        return f"{check}\n{''.join(lines)}", command

    def command(self, *arguments: str) -> tuple[str, ...]:
        """Return the command line that runs the job."""
        return (*PYTHON, str(ZIPAPP), self.name, str(self.config), *arguments)

    def script(self, path: PurePosixPath, *arguments: str, preamble: str = "") -> File:
        """Write a command that runs the job with these arguments and its own."""
        text = f'#!/bin/sh\n# Written by kbootstrap.\n{preamble}exec {shlex.join(self.command(*arguments))} "$@"\n'
        return File(path, text.encode(), 0o755)

    def service(self, cluster: Cluster, description: str, options: Mapping[str, str], *arguments: str) -> Service:
        """Return the job's unit, in the strict sandbox as far as `options` do not open it."""
        scale = cluster.settings.timeouts.of_daemons
        return Service(
            description=description,
            documentation=f"file:{self.config}",
            command=self.command(*arguments),
            limit_nofile=1024,
            type="notify",
            restart_seconds=3,  # without Python, it restarts forever
            start_seconds=ceil(90 * scale),
            stop_seconds=5,
            oom_score=NODE_OOM_SCORE,
            options={
                "SyslogIdentifier": self.config.stem,
                "WatchdogSec": str(ceil(WATCHDOG_SECONDS * scale)),
                "WatchdogSignal": "SIGKILL",
                **STRICT_SANDBOX,
                **options,
            },
        )
