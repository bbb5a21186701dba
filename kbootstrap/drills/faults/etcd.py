"""The drill that kills the etcd leader."""

from kbootstrap.components.control_plane.etcd import UNIT
from kbootstrap.drills.faults.units import killed
from kbootstrap.drills.model.drill import Drill
from kbootstrap.drills.model.measure import READS, WRITES, outage
from kbootstrap.drills.model.needs import quorum_to_spare

LEADER_KILL = Drill(
    name="etcd-leader-kill",
    title="The etcd leader is killed",
    budget=lambda _cluster: (outage("writes", 2, *WRITES), outage("reads", 2, *READS)),
    prepare=lambda ground: killed(UNIT, ground.etcd_leader, seconds=10.0),
    needs=quorum_to_spare,
)
