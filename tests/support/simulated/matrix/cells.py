"""The dimensions of the matrix, and the choice of its cells."""

import random
from functools import cache
from itertools import count, cycle, islice, product
from typing import NamedTuple

from tests.support.simulated import kubeadm
from tests.support.simulated.clusters import HOSTS, NEW, POWER, address, bare, inventory, running
from tests.support.simulated.matrix.operator import unattended

VOLUME = "/var/lib/kubelet/pods/volume"
"""Stands for the data of a host's pods."""


@cache
def _grown():
    """A cluster that got w2 today, and whose hosts cp2 and w1 have an update."""
    sim = running(HOSTS[:-1])
    sim.world.add_host("w2", address("w2"))
    sim.inventory = inventory() + POWER
    sim.ok("up")
    sim["cp2"].updates = sim["w1"].updates = ("libc6",)
    for host, path in product(("cp2", "cp3"), [path for path in sim["cp1"].disk if "Z-cp1." in path]):
        sim[host].disk.put(path, sim["cp1"].disk.text(path))  # so that the backup survives the loss of a host
    for host in HOSTS:
        sim[host].disk.put(VOLUME, "")
    return sim


def _after(preparation=lambda _sim: None, start=_grown):
    def prepare():
        sim = start().copy()
        sim.ok(unattended(preparation)) if isinstance(preparation, str) else preparation(sim)
        return sim

    return cache(prepare)


def _edit(sim):
    sim.inventory += "kubelet: {config: {maxPods: 100}}\nkube_apiserver: {extra_args: {event-ttl: 2h}}\n"


def _delete_objects(sim):
    sim["cp1"].sh("kubectl --namespace=shop delete deployment/web")


OPERATIONS = {
    "install": ("up", bare),
    "change": ("up", _after(_edit)),
    "upgrade": (f"upgrade --to {NEW}", _grown),
    "rollback": ("upgrade --rollback", _after(f"upgrade --to {NEW}")),
    "reboot": ("reboot", _grown),
    "patch": ("patch --limit cp2 --limit w1", _grown),
    "drain": ("node drain cp1", _grown),
    "undrain": ("node resume cp1", _after("node drain cp1")),
    "fence": ("node fence w1", _grown),
    "remove": ("node remove w1", _grown),
    "replace": ("node replace cp2 --force", _grown),
    "rotate": ("rotate all", _grown),
    "renew": ("certs renew --all", _grown),
    "defrag": ("etcd defrag", _grown),
    "reset": ("reset", _grown),
    "restore": ("restore", _grown),
    "undo": ("restore --undo", _after("restore")),
    "recover": ("recover --without cp2 --without cp3", _after(lambda sim: sim.lose("cp2", "cp3"))),
    "objects": ("restore --namespace shop", _after(_delete_objects)),
    "adopt": ("adopt", kubeadm.kubeadm),
}
"""Each operation's command, and the function that returns the cluster before it."""

NEXT_COMMANDS = (
    *dict.fromkeys(command for command, _ in OPERATIONS.values()),
    *("status", "resume", "resume --rollback", "resume --abandon", "backup run"),
)
INTERRUPTIONS = ("ctrl_c", "kill")
USUAL, YESTERDAY, FOREIGN = "usual", "yesterday's inventory", "another cluster's inventory"


class Cell(NamedTuple):
    operation: str
    interruption: str
    stop: int
    """The index of the phase on a host after which the operation is interrupted."""
    circumstance: str
    """USUAL, YESTERDAY, FOREIGN, or the name of a host that is then lost."""
    command: str


class Stop(NamedTuple):
    phase: str
    killed: object
    """The simulation that remains if the operation is killed here."""


def before(operation):
    return OPERATIONS[operation][1]().copy()


@cache
def stops(operation):
    """The points at which an operation can be interrupted, by index. Of those with equal states, only the first."""
    sim, found, numbers = before(operation), {}, count()
    states = [sim.state()]

    def note(phase):
        killed, number = sim.as_if_killed(), next(numbers)
        if (state := killed.state()) != states[0]:
            found[number], states[0] = Stop(phase, killed), state

    sim.ok(unattended(OPERATIONS[operation][0]), after_phase=note, inside=True)
    return found


@cache
def interrupted(operation, interruption, stop):
    if interruption == "kill":
        return stops(operation)[stop].killed
    sim = before(operation)
    outcome = sim.run(unattended(OPERATIONS[operation][0]), ctrl_c=stop, inside=True)
    assert outcome.code == 130, outcome
    return sim


def _circumstances(operation):
    """The inventories, and the hosts that can be lost. The last copy of etcd's data and of the backups cannot."""
    if operation == "adopt":  # a lost host of kubeadm is not kbootstrap's to replace
        return (FOREIGN,), ()
    return (FOREIGN,) if operation == "install" else (YESTERDAY, FOREIGN), HOSTS[3 * (operation == "recover") :]


def all_cells(operation):
    inventories, hosts = _circumstances(operation)
    rows = product(INTERRUPTIONS, stops(operation), (USUAL, *inventories, *hosts), NEXT_COMMANDS)
    return [Cell(operation, *row) for row in rows]


def drawn_cells(operation, number, seed):
    """Draw cells so that no value of a dimension recurs before all have occurred.

    The operations begin at different commands: together, they cover all commands with two cells each.
    """
    chance = random.Random(f"{seed} {operation}")

    def deal(values):
        while True:
            yield from chance.sample([*values], len(values))

    inventories, hosts = _circumstances(operation)
    kinds = deal([deal(values) for values in ([USUAL], inventories, hosts) if values])
    commands = random.Random(seed).sample(NEXT_COMMANDS, len(NEXT_COMMANDS))
    commands = islice(cycle(commands), 2 * [*OPERATIONS].index(operation), None)
    rows = zip(deal(INTERRUPTIONS), deal(stops(operation)), map(next, kinds), commands, strict=False)
    return [Cell(operation, *row) for row in islice(rows, number)]
