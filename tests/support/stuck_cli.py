"""A program with the CLI's entry point, whose commands hang in different ways. Each creates the file `ready`."""

import logging
import multiprocessing
import pickle
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

import typer

from kbootstrap.cli import main
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import Output
from kbootstrap.drills.run.interrupts import interruptible, uninterruptible
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.runner import Runner
from kbootstrap.errors import Advice
from kbootstrap.events import Note
from kbootstrap.guards.turns import _run_here
from kbootstrap.interruption import advise_if_interrupted
from kbootstrap.private import private_dir
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change
from kbootstrap.transport.log import LOG
from kbootstrap.transport.parallel import on_all
from kbootstrap.transport.ssh import connect
from tests.support.local_host import LocalConnection

FOREVER = 600


def ready():
    Path("ready").touch()


def hang():
    ready()
    threading.Event().wait(FOREVER)


def run_tasks(connection, emit, *scripts):
    tasks = tuple(Task(f"p{n}", "cp1", (Change("work", Script(script), "work"),)) for n, script in enumerate(scripts))
    playbook = Playbook(name="some", phases=tuple(Phase(phase=task.phase) for task in tasks))
    Runner(Plan(playbook, tasks), {"cp1": connection}, lambda *_: "", lambda _task: [], emit).run()


def remote_task(emit):
    connection = connect(pickle.loads(Path("server").read_bytes()).host())
    with connection.hold(f"flock {Path.cwd()}/lock sh -c 'echo held; cat'"):
        run_tasks(connection, emit, f"cd {Path.cwd()}; echo $$ >child; touch ready; exec sleep {FOREVER}")


def two_tasks(emit):
    """The first lasts until the runner has noticed an interrupt."""

    def notice(event):
        emit(event)
        if isinstance(event, Note):
            Path("noticed").touch()

    first = f"cd {Path.cwd()}; touch ready; until [ -e noticed ]; do sleep 0.05; done; touch first"
    run_tasks(LocalConnection("cp1"), notice, first, f"touch {Path.cwd()}/second")


def worker(_emit):
    on_all({"cp1": None}, lambda *_: hang())


def cleanup(_emit):
    while True:
        with suppress(KeyboardInterrupt):
            hang()


def log_lock(emit):
    LOG.addHandler(handler := logging.StreamHandler())
    handler.acquire()
    cleanup(emit)


def drill_undo(_emit):
    with interruptible():
        with suppress(KeyboardInterrupt):
            hang()
        with uninterruptible():
            hang()


def chatter(emit):
    def talk():
        while True:
            emit(Note("still working"))
            time.sleep(0.001)

    threading.Thread(target=talk).start()
    cleanup(emit)


def full_pipe(emit):
    threading.Thread(target=emit, args=(Note("words " * 200_000),)).start()
    cleanup(emit)


def decrypted_backup(emit):
    with private_dir() as directory:
        (directory / "snapshot.db").write_text("plain")
        child = subprocess.Popen(["sleep", str(FOREVER)], start_new_session=True)
        for file in (directory / "etcd.pid", Path("child")):
            file.write_text(str(child.pid))
        cleanup(emit)


def hook(_emit):
    script = f"sleep {FOREVER} & echo $! >child; until ls kbootstrap-*/hook.pid; do sleep 0.05; done; touch ready"
    on_all({"cp1": None}, lambda *_: _run_here(f"{script}; wait", FOREVER))


def session(emit):
    child = multiprocessing.get_context("spawn").Process(target=time.sleep, args=(FOREVER,), daemon=True)
    child.start()
    Path("child").write_text(str(child.pid))
    cleanup(emit)


def command(name: str, json_: bool = typer.Option(False, "--json")):
    advise_if_interrupted(Advice("{} continues it", "resume"))
    with show_progress(Output(), json_lines=json_) as emit:
        globals()[name](emit)


if __name__ == "__main__":
    app = typer.Typer()
    app.command()(command)
    main.build_app = lambda: app
    main.main()
