"""Drills in which one etcd member loses its data and rejoins, or a majority does and etcd is rebuilt."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.etcd.joining import joining_member
from kbootstrap.components.etcd.member_setup import member_setups
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.model.losses import nothing
from kbootstrap.drills.model.measure import APPLICATION, EDGE, READS, WRITES, no_failures, recovers_within
from kbootstrap.drills.model.prerequisites import own_cluster, quorum_to_spare
from kbootstrap.drills.results.result import EventKind
from kbootstrap.drills.run.arm import arm, drill_marker
from kbootstrap.hosts import backup_program
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host, has_proxy
from kbootstrap.operations.restore.recover import Recover
from kbootstrap.operations.restore.restore import Restore
from kbootstrap.operations.runner.runner import Operator, run_operation
from kbootstrap.records.restore_record import IN_PROGRESS
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.deletion import FUNCTIONS, words

STOP_SECONDS = kube_apiserver.STOP_MARGIN_SECONDS
UNDRAIN_SECONDS = 90
"""Timeout for a drained apiserver to return to the upstream list of every proxy."""
DRAIN_SECONDS = 600
"""Time after which the proxies stop draining the apiserver, even if the drill is aborted."""

JOINING_SECONDS = 60
"""Timeout for a wiped member to be readmitted, and again for it to catch up. An undo that exceeds UNDO_SECONDS is
killed and cannot report the cause."""

WIPE = sh(t"""\
{FUNCTIONS}systemctl kill --signal=KILL {etcd.UNIT}
systemctl stop {etcd.UNIT}
delete_paths {etcd.DATA}/member""")


def rejoin_script(cluster: Cluster, member: Host) -> Script:
    """Return the script that rejoins a wiped etcd member to the etcd cluster, to be run on the member's host."""
    join = replace(joining_member(cluster, member), admitted_seconds=JOINING_SECONDS, caught_up_seconds=JOINING_SECONDS)
    start_apiserver = sh(t"systemctl start --no-block {kube_apiserver.UNIT}\n") if member.is_control_plane else Script()
    return join.replacement() + start_apiserver


def _can_rebuild(cluster: Cluster) -> str | None:
    return own_cluster(cluster) or quorum_to_spare(cluster)


def _proxies(ctx: DrillContext) -> list[str]:
    return [host.name for host in ctx.cluster.hosts if has_proxy(ctx.cluster, host)]


def _wipe(ctx: DrillContext) -> Fault:
    """Build the fault that wipes an etcd follower's data, after draining the apiserver on the same host."""
    spared = {ctx.etcd_leader.name, *ctx.status.endpoint.vip_holders}
    member = next(host for host in ctx.cluster.etcd_members if host.name not in spared)
    undrain = sh(t"{endpoint.SCRIPT} in {member.address} {UNDRAIN_SECONDS}")
    undo = {member.name: rejoin_script(ctx.cluster, member)}
    if member.is_control_plane:
        for name in _proxies(ctx):
            undo[name] = joined(filter(None, (undo.get(name), undrain)))
    return Fault(
        title=f"delete the etcd data on {member.name}",
        hosts=(member.name,),
        before=lambda ctx: _drain_apiserver(ctx, member),
        inject={member.name: WIPE},
        undo=undo,
        seconds=5.0,
    )


def _drain_apiserver(ctx: DrillContext, member: Host) -> None:
    """Remove the apiserver on an etcd member's host from the proxies' upstream lists, and stop that apiserver."""
    if not member.is_control_plane:
        return
    drain = sh(t"{endpoint.SCRIPT} out {member.address} {DRAIN_SECONDS}")
    ctx.run_on(
        _proxies(ctx),
        lambda _name, proxy: proxy.run(drain).require("cannot remove the apiserver from the proxy's upstream list"),
    )
    delay = ctx.cluster.settings.kube_apiserver.shutdown_delay_seconds + STOP_SECONDS
    stop = ctx.connections[member.name].run(sh(t"systemctl stop {kube_apiserver.UNIT}"), timeout=delay + 30)
    stop.require("cannot stop the apiserver, so the etcd data is not wiped")


MEMBER_WIPE = Drill(
    name="etcd-member-wipe",
    title="An etcd member is wiped and rejoins",
    loses=nothing,  # the other members have every write
    budget=lambda _cluster: (no_failures(*READS, *WRITES, *APPLICATION, *EDGE), recovers_within("recovery", 60)),
    prepare=_wipe,
    needs=_can_rebuild,
)

LOST = "lost"
"""The subdirectory that holds a lost member's data until the drill ends. etcd ignores it."""

RECOVERY_SECONDS = 180.0
"""The budget for the restore and for all controllers to resume."""


RESTORE_SECONDS = 600.0
"""Timeout for the restore to begin stopping etcd. From then on, nothing else may put data back."""

BACKUP_SECONDS = 600.0
"""Timeout for the backup. The undo is already armed and must not run before the fault."""


def move_data_away(cluster: Cluster, data: PurePosixPath) -> Script:
    """Return the script that stops a member and takes its data away."""
    return sh(t"""\
if [ -e {data / LOST} ]; then
  echo "{data / LOST} is there already, from a drill before: look at it, and remove it" >&2
  exit 1
fi
{layout_of(cluster).halt(etcd.UNIT)}
mv -T {data}/member {data / LOST}""")


def move_data_back(cluster: Cluster, data: PurePosixPath) -> Script:
    """Return the undo script. It does nothing once a restore has begun, whose data is newer than the lost data."""
    return sh(t"""\
[ ! -e {IN_PROGRESS} ] || exit 0
if [ -e {data / LOST} ] && [ ! -e {data}/member ]; then mv -T {data / LOST} {data}/member; fi
{layout_of(cluster).start(etcd.UNIT)}""")


def _majority(ctx: DrillContext) -> dict[str, PurePosixPath]:
    """Return the data directories of a majority of the members, by host."""
    members = [*member_setups(ctx.cluster, ctx.connections).items()]
    return {name: member.data for name, member in members[len(members) // 2 :]}


def _lose_majority(ctx: DrillContext, rebuild: Callable[[DrillContext], None]) -> Fault:
    """Build the fault that removes the data of so many etcd members that the quorum is lost."""
    cluster, lost = ctx.cluster, _majority(ctx)
    return Fault(
        title=f"remove the etcd data on {', '.join(lost)}",
        hosts=tuple(lost),
        inject={name: move_data_away(cluster, data) for name, data in lost.items()},
        undo={name: move_data_back(cluster, data) for name, data in lost.items()},
        recover=rebuild,
        seconds=3 * max(1.0, cluster.settings.etcd.election_ms / 1000),  # until a surviving leader has stepped down
    )


@contextmanager
def _rebuilding(ctx: DrillContext, drill: Drill) -> Iterator[None]:
    """Unlock the hosts for a restore or recovery. Until that stops etcd, a timer can move the lost data back."""
    lost = _majority(ctx)
    undo = {name: move_data_back(ctx.cluster, data) for name, data in lost.items()}
    mark = drill_marker(ctx.owner, drill.name)
    arm(ctx.connections, undo, mark, RESTORE_SECONDS * ctx.scale)
    with ctx.unlocked():
        yield
    delete = {name: sh(t"{FUNCTIONS}delete_paths {words([data / LOST])}") for name, data in lost.items()}
    ctx.run_on([*lost], lambda name, host: host.run(delete[name]).require("cannot remove the lost data"))


@dataclass(slots=True)
class _BackupRestore:
    """A backup that is taken before a majority of etcd members lose their data, and restored afterward."""

    member: Host
    identity: Path
    backup: str = ""

    def back_up(self, ctx: DrillContext) -> None:
        ctx.durable_until = time.monotonic()
        self.backup = backup_program.take_backup(ctx.connections[self.member.name], ctx.timeline.emit)
        ctx.timeline.note(EventKind.NOTE, f"created the backup {self.backup}", self.member.name)

    def restore(self, ctx: DrillContext) -> None:
        """Restore the backup as an operator would."""
        operator = Operator(ctx.timeline.emit, arguments=("restore", self.backup, "--identity", str(self.identity)))
        with _rebuilding(ctx, QUORUM_LOSS):
            run_operation(ctx.cluster, Restore(BackupSelection(self.identity, self.backup)), operator)
        ctx.timeline.note(EventKind.NOTE, f"restored {self.backup}")


def _lose_quorum(ctx: DrillContext) -> Fault:
    """Build the fault that takes a backup, breaks the quorum, and restores the backup."""
    if ctx.identity is None:
        raise NotPossible("this drill restores a backup and needs the backups' private key: pass --identity FILE")
    recovery = _BackupRestore(ctx.cluster.etcd_members[0], ctx.identity)
    fault = _lose_majority(ctx, recovery.restore)
    return replace(fault, before=recovery.back_up, before_seconds=BACKUP_SECONDS)


def _needs_backups(cluster: Cluster) -> str | None:
    return quorum_to_spare(cluster) or (None if cluster.settings.backup.on else "backups are disabled in the inventory")


QUORUM_LOSS = Drill(
    name="quorum-loss-restore",
    title="Most etcd members lose their data, and a backup is restored",
    loses=lambda _cluster: "every client's writes after its backup",
    budget=lambda _cluster: (recovers_within("restore and recovery", RECOVERY_SECONDS),),
    prepare=_lose_quorum,
    needs=_needs_backups,
    in_foreign_suite=False,
    breaks_quorum=True,
    recovery_timeout=300.0,
)


def _recover(ctx: DrillContext) -> None:
    """Rebuild etcd from the surviving members as an operator would."""
    with _rebuilding(ctx, QUORUM_RECOVERY):
        recovery = run_operation(ctx.cluster, Recover(), Operator(ctx.timeline.emit)).summary
    ctx.timeline.note(EventKind.NOTE, f"recovered from {recovery.record.backup}")


QUORUM_RECOVERY = Drill(
    name="quorum-loss-recover",
    title="Most etcd members lose their data, and a survivor's is used",
    loses=lambda _cluster: "the last writes, if no surviving member has received them",
    budget=lambda _cluster: (recovers_within("recovery", RECOVERY_SECONDS),),
    prepare=lambda ctx: _lose_majority(ctx, _recover),
    needs=quorum_to_spare,
    breaks_quorum=True,
    in_suite=False,  # it needs no key, so existing schedules would begin to take the API down
    recovery_timeout=300.0,
)
