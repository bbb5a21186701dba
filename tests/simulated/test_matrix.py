"""Every operation, interrupted anywhere, meets every next command: alone, with a lost host, or with a wrong inventory.

The whole matrix takes days, so a seeded sample runs. KBOOTSTRAP_MATRIX is its number of cells for each operation, or
`all`; KBOOTSTRAP_MATRIX_SEED draws other cells. `Meeting(Cell(...)).play()` repeats one that has failed.
"""

import os

import pytest

from kbootstrap.operations.runner import identity, runner
from kbootstrap.records import admission
from tests.support.simulated.matrix.cells import (
    FOREIGN,
    OPERATIONS,
    USUAL,
    YESTERDAY,
    Cell,
    all_cells,
    drawn_cells,
    stops,
)
from tests.support.simulated.matrix.meeting import Broken, Meeting

pytestmark = pytest.mark.long

SIZE = os.environ.get("KBOOTSTRAP_MATRIX", "2")
SEED = int(os.environ.get("KBOOTSTRAP_MATRIX_SEED", "0"))
UNRECORDED_PHASES = ("health", "workloads")
ONCE_BROKEN = [
    ("install", "packages", "cp1", "resume --abandon"),
    ("install", "packages", USUAL, "node resume cp1"),
    ("install", "controllers", USUAL, "node drain cp1"),
    ("install", "packages", USUAL, "node replace cp2 --force"),
    ("install", "backup", "w2", "up"),
    ("upgrade", "deliver-control-plane", YESTERDAY, "restore"),
    ("reboot", "workers", "cp2", "adopt"),
    ("drain", "drain", "cp1", "status"),
    ("undrain", "apiservers", "cp1", "node remove w1"),
    ("replace", "services", USUAL, "resume --abandon"),
    ("replace", "state", "cp1", "reboot"),
    ("replace", "runtime", "cp2", "reboot"),
    ("renew", "etcd", "w2", "resume --rollback"),
    ("reset", "programs", "cp3", "reboot"),
    ("reset", "state", "w2", "backup run"),
    ("restore", "etcd", YESTERDAY, "resume"),
    ("restore", "controllers", "cp2", "up"),
    ("undo", "fence", "cp1", "status"),
    ("undo", "controllers", "cp3", "recover --without cp2 --without cp3"),
    ("recover", "unfence", USUAL, "restore --undo"),
    ("recover", "aside", USUAL, "resume --rollback"),
    ("adopt", "inventory", USUAL, "node remove w1"),
]
"""Meetings that have shown a fault, as arguments of `killed_after`. They are always played."""


def killed_after(operation, phase, circumstance, command):
    """The cell whose operation is killed at its last stop in a phase."""
    stop = max(number for number, one in stops(operation).items() if f" {phase}@" in f" {one.phase}")
    return Cell(operation, "kill", stop, circumstance, command)


def require_named_by_status(operation):
    """After a kill in any phase, `status` begins with the whole command, unless that has ended."""
    command, by_phase = OPERATIONS[operation][0], {}
    for stop in stops(operation).values():
        by_phase.setdefault(stop.phase.removeprefix("changes of ").partition("@")[0], stop)
    for phase, stop in by_phase.items():
        if phase not in UNRECORDED_PHASES:
            first, *_ = stop.killed.copy().run("status --json").json["problems"] or [{}]
            assert first.get("code") == "operation-unfinished", (phase, first)
            assert {*command.split()} <= {*first["what"].split("`")[1].split()}, (phase, first)


@pytest.mark.parametrize("operation", OPERATIONS)
def test_meetings(operation):
    require_named_by_status(operation)
    cells = [killed_after(*where) for where in ONCE_BROKEN if where[0] == operation]
    cells += all_cells(operation) if SIZE == "all" else drawn_cells(operation, int(SIZE), SEED)
    failures = []
    for cell in cells:
        try:
            Meeting(cell).play()
        except Broken as failure:
            failures.append(str(failure))
    assert not failures, "\n\n".join(failures)


def _lock_and_write(run, *more, real=runner._lock):
    run = real(run, *more)
    run.connections["cp1"].run("touch /var/lib/kbootstrap/early")
    return run


GUARDS = {
    "the comparison of identities": (
        (identity, "identify", lambda cluster, _seen, *more, real=identity.identify: real(cluster, {}, *more)),
        ("drain", "drain", FOREIGN, "reset"),
        "another cluster's inventory changes nothing",
    ),
    "checks before changes": (
        (runner, "_lock", _lock_and_write),
        ("remove", "services", USUAL, "reboot"),
        "a refusal or a dry run changes nothing",
    ),
    "the admission": (
        (admission, "_blocks", lambda *_: False),
        ("restore", "fence", USUAL, "up"),
        "at most 3 advised commands",
    ),
    "the age of the inventory": (
        (runner, "require_current_inventory", lambda run: run),
        ("rollback", "backup", YESTERDAY, "resume"),
        "no kubelet is newer than an apiserver",
    ),
}
"""For each guard: what takes it out, a cell that needs it, and the promise that is then broken."""


@pytest.mark.parametrize("guard", GUARDS)
def test_the_matrix_fails_without(guard, monkeypatch):
    replacement, where, promise = GUARDS[guard]
    cell = killed_after(*where)
    Meeting(cell).play()
    monkeypatch.setattr(*replacement)
    with pytest.raises(Broken, match=promise):
        Meeting(cell).play()
