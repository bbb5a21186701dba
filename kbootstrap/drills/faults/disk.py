"""The drill that fills the etcd data disk of a control-plane host."""

from kbootstrap.components.control_plane import etcd
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill, Fault
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.model.losses import EVICTED
from kbootstrap.drills.model.measure import READS, WRITES, met_within, outage
from kbootstrap.drills.model.prerequisites import quorum_to_spare
from kbootstrap.drills.results.result import EventKind
from kbootstrap.drills.run.steady import status_problems
from kbootstrap.shell import sh

FILLER = etcd.DATA / "filled-by-a-drill"
FILLED_SECONDS = 15.0
REPORTED = "reported by status"
REPORTED_SECONDS = 10.0

CHECK_SHARED = sh(t"""\
findmnt --noheadings --output FSTYPE,FSROOT --target {etcd.DATA} | {{
  read -r kind root
  if systemd-detect-virt --quiet --container && {{ [ "$kind" = overlay ] || [ "$root" != / ]; }}; then
    echo "{etcd.DATA} is a part of a disk that other hosts share ($kind $root)"
  fi
}}""")
"""Script that prints the reason why the file system must not be filled, if any."""

CHECK_DATA = sh(t"[ -d {etcd.DATA}/member ] || echo 'the data of etcd is not in {etcd.DATA}'")
"""Another tool may keep it elsewhere."""

FILL = sh(t"""\
free=$(df --block-size=1 --output=avail {etcd.DATA} | tail -n 1)
fallocate --length "$free" {FILLER} 2>/dev/null || true
dd if=/dev/zero of={FILLER} bs=64k oflag=append conv=notrunc status=none 2>/dev/null || true
sync {FILLER}""")
"""Script that fills the disk to the last block: one large allocation, then whatever remains."""

REMOVE_FILLER = sh(t"rm -f {FILLER}")


def _fill(ctx: DrillContext) -> Fault:
    """Build the fault that fills an etcd follower's dedicated disk. Another drill covers the leader's loss."""
    leader = ctx.etcd_leader
    followers = [member for member in ctx.cluster.etcd_members if member != leader]
    check = sh(t"{CHECK_DATA}\n{CHECK_SHARED}") if ctx.layout.tool else CHECK_SHARED
    reasons = {
        host.name: ctx.connections[host.name].run(check).require("cannot inspect the etcd data disk").text
        for host in followers
    }
    host = next((host for host in followers if not reasons[host.name]), None)
    if host is None:
        raise NotPossible("; ".join(f"{name}: {why}" for name, why in reasons.items()))
    return Fault(
        title=f"fill the etcd data disk of {host.name}",
        hosts=(host.name,),
        inject={host.name: FILL},
        undo={host.name: sh(t"{REMOVE_FILLER}\n{ctx.layout.start(etcd.UNIT)}")},
        seconds=FILLED_SECONDS,
    )


def _reported(ctx: DrillContext) -> str | None:
    """Return the target host's etcd disk problem from `status`, if any. Querying other hosts too causes an outage."""
    problems = status_problems(ctx.cluster, {host: ctx.connections[host] for host in ctx.targets})
    prefixes = tuple(f"{host}: its etcd data disk" for host in ctx.targets)
    return next((problem for problem in problems if problem.startswith(prefixes)), None)


FULL = Drill(
    name="disk-full",
    title="The etcd data disk of a control-plane host is full",
    loses=lambda _cluster: f"writes to volumes and logs on the same disk, {EVICTED}",
    budget=lambda _cluster: (
        outage("reads", 5, *READS),
        outage("writes", 5, *WRITES),
        met_within(REPORTED, REPORTED_SECONDS),
    ),
    prepare=_fill,
    conditions=lambda _cluster: (Condition(REPORTED, REPORTED_SECONDS, _reported, EventKind.DETECTED),),
    needs=quorum_to_spare,
)
