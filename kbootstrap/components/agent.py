"""Packs the agent into a reproducible zipapp, and installs its jobs with their configuration, commands and units."""

import io
import json
import re
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from math import ceil
from pathlib import Path, PurePosixPath
from typing import NamedTuple
from zipfile import ZipFile, ZipInfo

from kbootstrap import agent
from kbootstrap.components.service import NODE_OOM_SCORE, STRICT_SANDBOX, Service
from kbootstrap.facts.system.python import HAS_PYTHON, NO_PYTHON, PYTHON, REINSTALL, ZIPAPP
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference import ports
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File, SharedFile
from kbootstrap.steps.step import Step, fingerprint

WATCHDOG_SECONDS = 20
"""The silence after which systemd restarts a job, before scaling. It exceeds a heartbeat plus a program's timeout."""

_MAX_CLOCKS = 4
_MAIN = "__main__.py"
_IMPORT = re.compile(r"^ *from kbootstrap\.agent\.([\w.]+) import ", re.MULTILINE)


def _python_check(refusal: str) -> Script:
    return sh(t"{HAS_PYTHON.command} 2>/dev/null || {{ echo {refusal} >&2; exit 1; }}")


_REQUIRE_PYTHON = Command(
    "check that Python can run the agent",
    _python_check(f"{NO_PYTHON}, so the host keeps its present programs; {REINSTALL}"),
    unless=HAS_PYTHON.command,
    shown=False,
)


def zipapp() -> Step:
    """Write the agent. The packages' phase does that first, since the phases of the jobs run side by side."""
    return SharedFile(ZIPAPP, archive())


def clock_servers(cluster: Cluster, host: Host) -> list[str]:
    """Return the servers of other hosts with whose clocks a host compares its own.

    A kubelet also responds without the API, but only control-plane hosts may connect to it.
    """
    port = ports.KUBELET if host.is_control_plane else cluster.apiserver_port
    hosts = cluster.nodes if host.is_control_plane else cluster.control_planes
    peers = sorted((peer for peer in hosts if peer != host), key=lambda peer: not peer.is_control_plane)
    return [f"{peer.address}:{port}" for peer in peers[:_MAX_CLOCKS]]


@dataclass(frozen=True, slots=True)
class Job:
    """A subpackage of `kbootstrap.agent`, and the path of its configuration on a host."""

    name: str
    config: PurePosixPath

    def install(self, config: NamedTuple) -> list[Step]:
        """Write the zipapp and the configuration. That has a digest of the job's code, so it is a unit's only input."""
        text = json.dumps({"code": code_digest(self.name), "config": config._asdict()}, indent=2)
        return [_REQUIRE_PYTHON, zipapp(), File(self.config, f"{text}\n".encode())]

    def deliver(self, config: NamedTuple, directory: Script) -> tuple[Script, Script]:
        """For a host that may lack the agent: return a script that writes this job to a directory, and its command."""
        files = {"agent.pyz": archive(self.name), self.config.name: json.dumps({"config": config._asdict()}).encode()}
        lines = (
            sh(t"printf %s {b64encode(data).decode()} | base64 -d >{directory}/{name}\n")
            for name, data in files.items()
        )
        check = _python_check(f"{NO_PYTHON}; {REINSTALL}")
        command = sh(t"{PYTHON} {directory}/agent.pyz {self.name} {directory}/{self.config.name}")
        return sh(t"{check}\n{joined(lines, '')}"), command

    def command(self, *arguments: str) -> tuple[str, ...]:
        """Return the command line that runs the job."""
        return (*PYTHON, str(ZIPAPP), self.name, str(self.config), *arguments)

    def script(self, path: PurePosixPath, *arguments: str, preamble: Script = Script()) -> File:
        """Write a command that runs the job with these arguments and its own."""
        text = sh(t'#!/bin/sh\n# Written by kbootstrap.\n{preamble}exec {self.command(*arguments)} "$@"\n')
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


@cache
def sources() -> Mapping[str, str]:
    """Return the text of the agent's modules by their paths in its package, sorted."""
    root = Path(agent.__file__).parent
    return {path.relative_to(root).as_posix(): path.read_text("utf-8") for path in sorted(root.rglob("[!.]*.py"))}


@cache
def archive(job: str = "") -> bytes:
    """Return the zipapp, or one for a single job. It is not compressed, because implementations of zlib differ."""
    wanted = modules_of(job) if job else sources()
    buffer = io.BytesIO()
    with ZipFile(buffer, "w") as zipapp:
        zipapp.writestr(ZipInfo("kbootstrap/__init__.py"), "")
        for name, text in sources().items():
            if name in wanted or name.endswith("__init__.py"):
                zipapp.writestr(ZipInfo(name if name == _MAIN else f"kbootstrap/agent/{name}"), text)
    return buffer.getvalue()


def modules_of(job: str) -> list[str]:
    """Return the paths of the modules that a job runs."""
    names = [_MAIN, f"{job}/main.py"]
    for name in names:
        imported = {f"{module.replace('.', '/')}.py" for module in _IMPORT.findall(sources()[name])}
        names += sorted(imported.difference(names))
    return names


@cache
def code_digest(job: str) -> str:
    """Return a digest of the code that a job runs."""
    return fingerprint(*(sources()[name] for name in modules_of(job)))
