"""Put a host back as it was before a task: all of its changes, or none."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import PurePosixPath

from kbootstrap.engine.plan import Task
from kbootstrap.engine.runner import TASK_TIMEOUT
from kbootstrap.engine.script import task_script
from kbootstrap.errors import KbootstrapError
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.step import Change, Undo
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.log import log_as

DIRECTORY = PurePosixPath("/run/kbootstrap/undo")
"""Has the copies while a task runs, and only root can read it. A plan's old contents could be stale."""

_LIVE = DIRECTORY / "live.sh"


def irreversible_change(task: Task) -> str:
    """Return the title of a change that cannot be undone; empty if there is none."""
    return next((change.title for change in task.changes if change.undo is None), "")


def _undos(task: Task) -> list[Undo]:
    return [change.undo for change in task.changes if change.undo]


def _copies(task: Task) -> list[tuple[PurePosixPath, PurePosixPath]]:
    paths = dict.fromkeys(path for undo in _undos(task) for path in sorted(undo.paths))
    return [(path, DIRECTORY / str(number)) for number, path in enumerate(paths)]


def _if_present(path: PurePosixPath) -> Script:
    return sh(t"if [ -e {path} ] || [ -L {path} ]; then")


def save(host: Connection, task: Task) -> None:
    """Copy what the task is about to replace. Raises CommandFailed."""
    lines = [sh(t"rm -rf {DIRECTORY}; mkdir -p {DIRECTORY.parent}; mkdir -m 700 {DIRECTORY}; : >{_LIVE}")]
    lines += (sh(t"{_if_present(path)} cp -aT {path} {copy}; fi") for path, copy in _copies(task))
    lines += (sh(t"{{ {undo.save}\n}} >>{_LIVE}") for undo in _undos(task) if undo.save)
    _run(host, "copy the files that the change replaces", lines)


def restore(host: Connection, task: Task) -> None:
    """Restore the copies, and repeat the task's restarts. Raises CommandFailed."""
    lines = []
    for path, copy in _copies(task):
        file, temporary = path, path.with_name(f".{path.name}.kbootstrap")
        put_back = sh(t"mkdir -p {path.parent}; cp -aT {copy} {temporary}; mv -fT {temporary} {file}")
        lines.append(sh(t"{_if_present(copy)} {put_back}; else rm -f {file}; fi"))
    scripts = (undo.script for undo in _undos(task) if undo.script)
    _run(host, "put the host back", [sh(t"[ -f {_LIVE} ]"), *lines, sh(t". {_LIVE}"), *scripts])


def discard(host: Connection) -> None:
    """Delete the copies, if the host is reachable."""
    with suppress(KbootstrapError):
        host.run(sh(t"rm -rf {DIRECTORY}"))


def _run(host: Connection, title: str, lines: Sequence[Script]) -> None:
    script = task_script([Change(title, joined(lines), "")], Script(), "done", scale=host.scale)
    with log_as(title):
        host.run_script(script.text, timeout=TASK_TIMEOUT * host.scale).require(f"could not {title}")
