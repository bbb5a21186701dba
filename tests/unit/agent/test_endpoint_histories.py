"""After any sequence of faults, each side of the network that can serve the API does so, at exactly one host."""

import random

import pytest

from kbootstrap.agent.results import CheckOutcome
from tests.support.endpoint_world import LOGGED_PORTS, World, topology
from tests.support.seeds import seeds

SETTLE_SECONDS = 15
"""As in docs/explanation/agent.md."""


def require_settled(world):
    """Wait for the documented time, and check the invariants for as long again."""
    world.wait(SETTLE_SECONDS)
    world.connections.clear()
    for _ in range(2 * SETTLE_SECONDS):
        for side in {machine.side for machine in world.machines.values()}:
            able = [one for one in world.candidates if one.is_on and (one.side, one.daemons["nginx"]) == (side, "up")]
            if able and any(world.readyz(able[0], server) is CheckOutcome.OK for server in world.apiservers):
                holders = world.holders(side)
                assert len(holders) == 1 and holders[0] in able, f"the holders at {world.now:.1f} s"
                assert {world.readyz(holders[0], one) for one in world.upstreams(holders[0])} == {CheckOutcome.OK}
        world.wait(0.5)
    if sum(machine.is_on and not machine.side for machine in world.apiservers) > 1 and not is_split(world):
        assert not any(world.connections[port] for port in LOGGED_PORTS), "a plain port responds"


def is_split(world):
    return any(machine.side for machine in world.machines.values())


def flap(world, servers, times=5):
    """Fail again as soon as they have returned."""
    for needed in (3, 6, 12, 24, 48)[:times]:
        for state, seconds in (("unready", 2.5), ("up", needed + 2 if needed < 48 else 5)):
            for server in servers:
                server.daemons["apiserver"] = state
            world.wait(seconds)


def inject(world, chance):
    machines = [*world.machines.values()]
    some = chance.sample(machines, chance.randint(1, len(machines)))
    server = chance.choice(world.apiservers)
    match chance.randrange(9):
        case 0:
            for machine in some:
                machine.is_on = False
        case 1:
            chance.choice(machines).is_on = False
        case 2:
            for machine in some:
                world.boot(machine)
        case 3:
            for machine in machines:
                machine.side = chance.randrange(3) if machine in some else 0
        case 4:
            for machine in machines:
                machine.side = 0
        case 5 | 6:
            server.daemons["apiserver"] = chance.choice(("hung", "hung", "dead", "unready", "up"))
        case 7:
            some[0].daemons[chance.choice(("etcd", "nginx"))] = chance.choice(("hung", "dead", "up"))
        case 8:
            flap(world, [one for one in world.apiservers if one is not server], chance.randint(2, 5))
            server.daemons["apiserver"] = chance.choice(("hung", "unready", "up"))


@pytest.mark.parametrize("seed", seeds(50))
def test_a_drawn_history(seed):
    chance = random.Random(seed)
    shape = [chance.choice(counts) for counts in ((2, 3, 3, 5), (0, 0, 1, 3), (0, 1, 7), (0, 0, 2), (None, None, 1))]
    with World(topology(*shape), seed).running() as world:
        for _ in range(3):
            for _ in range(chance.randint(1, 4)):
                inject(world, chance)
                world.wait(chance.choice((0, 0.4, 2, 7)))
            require_settled(world)


@pytest.mark.parametrize("shape", [{"etcd": 1}, {"etcd": 3, "workers": 6}, {"stacked": 1}])
def test_the_last_control_plane_host_keeps_the_vip_while_etcd_has_its_quorum(shape):
    with World(topology(**shape)).running() as world:
        for name in {"cp2", "cp3", "w1", "w2", "w3", "w4", "w5"} & world.machines.keys():
            world.machines[name].is_on = False
        require_settled(world)


def test_apiservers_that_have_flapped_replace_one_that_hangs():
    with World(topology()).running() as world:
        flap(world, world.apiservers[1:])
        world.apiservers[0].daemons["apiserver"] = "hung"
        require_settled(world)


def test_a_dead_peer_costs_no_connections_that_are_logged():
    with World(topology()).running() as world:
        world.machines["cp3"].is_on = False
        require_settled(world)


@pytest.mark.parametrize("phase", range(5))
def test_an_isolated_holder_gives_the_vip_up_in_time(phase):
    with World(topology()).running() as world:
        [holder] = world.wait(phase / 10).holders(0)
        holder.side = 1
        assert not world.wait(1.51).machines[holder.name].trackers["others_answer"].verdict.is_fit
