"""Hosts of other clusters, and clusters as earlier releases left them."""

import pytest

from tests.support.simulated.clusters import KEY_FILE

STATE = "/var/lib/kbootstrap"
RESTORE = f"restore -y --identity {KEY_FILE}"


def as_released(simulation):
    """Delete the records that earlier releases do not write."""
    for host in simulation.world.hosts.values():
        host.sh(f"rm -f {STATE}/identity.json {STATE}/inventory-history.json {STATE}/operation.json")
    return simulation


@pytest.fixture(params=[lambda simulation: simulation, as_released], ids=["current", "released"])
def age(request):
    return request.param


def refused(simulation, command, code):
    """Run a command that must be refused without a change, and return its error."""
    before = simulation.copy()
    outcome = simulation.run(f"{command} --json")
    assert outcome.code == 5, outcome
    error = outcome.json["error"]
    assert (error["code"], simulation.changes_since(before)) == (code, [])
    return error
