"""What commands on simulated hosts advise and leave behind."""

import shlex

from tests.support.simulated.clusters import HOSTS, KEY_FILE, secrets
from tests.support.simulated.world.apiserver import is_ready

SMALL = ("cp1", "w1")


GO = "--yes --no-verify"


CONTROL_PLANES = ["cp1", "cp2", "cp3"]
RESTORE = f"restore -y --identity {KEY_FILE}"


def unfinished(sim):
    return [shlex.join(one["arguments"]) for one in sim.run("status --json").json["unfinished"]]


def advice(sim, command, code):
    """The first command that a refusal advises. The refusal must change nothing."""
    before, refusal = sim.copy(), sim.run(f"{command} --json")
    assert (refusal.code, sim.changes_since(before)) == (code, []), refusal
    error = refusal.json.get("error", refusal.json)
    return shlex.join((error["commands"] or error["problems"][0]["commands"])[0])


def kill_points(cluster, command):
    """Return what a kill after each phase leaves, by phase."""
    found = {}
    cluster.ok(command, after_phase=lambda point: found.setdefault(point.partition("@")[0], cluster.as_if_killed()))
    return found


def assert_settled(sim, hosts=HOSTS, kept=("saved", "recent")):
    assert {name: is_ready(node) for name, node in sim.nodes().items()} == dict.fromkeys(hosts, True)
    assert sim.members() == [host for host in hosts if host in CONTROL_PLANES]
    assert secrets(sim) == {*kept}
    sim.ok("status")
    sim.ok("plan")
