"""The lock and the journal of kbootstrap's runs on this host, to which the timers yield."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypedDict

from kbootstrap.agent.batch import lock
from kbootstrap.agent.files import content, parse_object, timestamp
from kbootstrap.agent.system import read, remove


class RunFiles(TypedDict):
    """The paths of the lock, of the description of its holder, and of the journal."""

    lock: str
    owner: str
    journal: str


class Postponed(Exception):
    """There is nothing to do now, which is no failure."""


def require_no_run(files: RunFiles, abandoned_after: float = float("inf")) -> None:
    """Raise Postponed during a run. The lock is not tested, which could make a run fail."""
    pid = read(files["owner"]).partition(" ")[0]
    if pid.isdecimal() and os.path.isdir(f"/proc/{pid}"):
        raise Postponed("kbootstrap is running")
    # A run loses the lock of a host that it reboots.
    last = parse_object(content(files["journal"]).rstrip().rpartition(b"\n")[2])
    if last.get("outcome") == "started" and time.time() - os.path.getmtime(files["journal"]) < abandoned_after:
        raise Postponed("a run of kbootstrap has not finished")


@contextmanager
def host_lock(files: RunFiles, host: str, command: str) -> Iterator[None]:
    """Hold the lock in the name of a kbootstrap command. Raises Postponed."""
    Path(files["lock"]).parent.mkdir(exist_ok=True)
    if (descriptor := lock(Path(files["lock"]))) is None:
        raise Postponed("kbootstrap is running")
    try:
        run, since = time.strftime("%Y%m%d-%H%M%S-0000", time.gmtime()), timestamp().replace("Z", "+00:00")
        owner = {"who": f"systemd@{host}", "run": run, "command": command, "since": since}
        Path(files["owner"]).write_text(f"{os.getpid()} {json.dumps(owner)}")
        yield
    finally:
        remove(files["owner"])
        os.close(descriptor)
