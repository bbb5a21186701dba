"""All drills, in suite order: the least disruptive first.

To add a drill, define a `Drill` (model/drill.py) in a file in `faults/`, as in faults/endpoint.py, and list it here.
It declares what it can lose (model/losses.py), which keeps it out of suites in production.
Its undo must be safe to run twice, concurrently, and without a preceding fault. A condition other than successful
requests, such as a new leader, is a `Condition` with the name of its rule. `make test-journey-drills` runs all drills.
"""

from kbootstrap.drills.faults import (
    announcer,
    apiserver,
    control_plane,
    disk,
    endpoint,
    hang,
    leaders,
    members,
    network,
    partition,
    power,
    real_server,
    total_loss,
)
from kbootstrap.drills.faults.alerts import ETCD_UNAVAILABLE, HOST_SILENT, with_alert
from kbootstrap.drills.model.drill import Drill
from kbootstrap.errors import InvalidInput

DRILLS: tuple[Drill, ...] = (
    apiserver.STOP,
    apiserver.KILL,
    endpoint.HAND_OVER,
    endpoint.KEEPALIVED,
    endpoint.NGINX,
    endpoint.EDGE,
    real_server.KILL,
    leaders.ETCD,
    leaders.CONTROLLER_MANAGER,
    leaders.SCHEDULER,
    *hang.DRILLS,
    network.LOSS,
    network.DELAY,
    with_alert(HOST_SILENT, partition.BOTH),
    with_alert(HOST_SILENT, partition.INBOUND),
    with_alert(HOST_SILENT, partition.OUTBOUND),
    with_alert(HOST_SILENT, control_plane.PARTITION),
    with_alert(HOST_SILENT, power.VIP_HOLDER),
    with_alert(HOST_SILENT, control_plane.POWER_OFF),
    with_alert(HOST_SILENT, power.WORKER),
    announcer.POWER_OFF,
    disk.FULL,
    members.MEMBER_WIPE,
    power.COLD_RESTART,
    with_alert(ETCD_UNAVAILABLE, members.QUORUM_LOSS),
    with_alert(ETCD_UNAVAILABLE, members.QUORUM_RECOVERY),
    total_loss.TOTAL_LOSS,
)


def find_drills(names: list[str]) -> tuple[Drill, ...]:
    """Return the drills with these names, in the given order. Raises InvalidInput."""
    known = {drill.name: drill for drill in DRILLS}
    unknown = [name for name in names if name not in known]
    if unknown:
        raise InvalidInput(f"there is no drill {', '.join(unknown)}", hint=f"available drills: {', '.join(known)}")
    return tuple(known[name] for name in names)
