"""The drill in which all etcd hosts fail without warning, and the cluster is restored from a backup target alone.

etcd's data stays in place until the restore moves it aside, so `restore --undo` can bring the lost writes back. Without
their data, members that were rebooted during the fault would start a new, empty cluster.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.opening import open_backup
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd import backup
from kbootstrap.drills.faults.members import BACKUP_SECONDS, RESTORE_SECONDS
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.drills.model.lost_writes import loses_at_most
from kbootstrap.drills.model.prerequisites import own_cluster
from kbootstrap.drills.results.result import EventKind
from kbootstrap.drills.run.arm import arm, drill_marker
from kbootstrap.errors import Advice, CheckFailed
from kbootstrap.facts.installed.changes import MAX_LAG_SECONDS
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.restore.restore import Restore, RestoreSummary
from kbootstrap.operations.runner.proposal import Proposal
from kbootstrap.operations.runner.runner import Operator, run_operation
from kbootstrap.probes.throttle import IDLE_RATE
from kbootstrap.records.restore_record import IN_PROGRESS
from kbootstrap.shell import sh

WRITE_RATE = 50.0

_UNITS = sh(t"{backup.RECORDER} {backup.SERVICE} {etcd.UNIT}")

KILL = sh(t"""\
systemctl kill --signal=KILL {_UNITS} || true
systemctl stop {backup.TIMER} 2>/dev/null || true
systemctl stop {_UNITS}""")
"""Kills every process of these units, including running uploads. `kill` may fail for a unit that is not running."""

START = sh(t"""\
[ ! -e {IN_PROGRESS} ] || exit 0
systemctl start --no-block {etcd.UNIT} {backup.RECORDER} || exit 1
if systemctl is-enabled --quiet {backup.TIMER} 2>/dev/null; then systemctl start {backup.TIMER}; fi""")
"""The undo script. It does nothing while a restore is unfinished."""

IS_STOPPED = sh(t'[ "$(systemctl show --property=MainPID --value {etcd.UNIT})" = 0 ]')


def _remote_target(cluster: Cluster) -> str | None:
    """Return the name of the inventory's first backup target that is not a directory on the hosts."""
    return next((name for name, target in cluster.settings.backup.targets.items() if target.type != "local"), None)


@contextmanager
def _select_latest(ctx: DrillContext, identity: Path) -> Iterator[BackupSelection]:
    """Select the newest state at the backup target. Raises CheckFailed if this machine cannot read targets."""
    origin = _remote_target(ctx.cluster)
    with target_sources(ctx.cluster, ctx.timeline.emit) as targets:
        if not targets:
            raise CheckFailed(f"the backup target {origin} cannot be read from this machine", hint="install rclone")
        yield BackupSelection(identity, origin=origin, targets=targets)


def _require_recent(ctx: DrillContext, end: datetime, moment: float) -> None:
    """Raise CheckFailed if a backup's `end` is more than the budget before the CLOCK_MONOTONIC time `moment`."""
    host = ctx.connections[ctx.targets[0]]  # the backup's times are from the hosts' clocks
    now = float(host.run(sh(t"date +%s.%N")).require("cannot read the clock").text)
    lag = now - (time.monotonic() - moment) - end.timestamp()
    if lag > MAX_LAG_SECONDS:
        raise CheckFailed(
            f"a restore from {_remote_target(ctx.cluster)} would lose {lag:.0f} s of writes,"
            f" and {MAX_LAG_SECONDS} s are allowed; nothing was restored, and nothing is lost",
            hint=Advice("{} shows what each target has", "backup list"),
        )


def _check_target(ctx: DrillContext, identity: Path) -> None:
    """Open the backup, so that a wrong key or an unusable target causes no outage."""
    began = time.monotonic()
    with _select_latest(ctx, identity) as selection, open_backup(ctx.cluster, selection, ctx.timeline.emit) as backup:
        _require_recent(ctx, backup.at, began)
    # The probes can measure only a loss that is shorter than the time for which they have written.
    time.sleep(max(0.0, ctx.recording.began + MAX_LAG_SECONDS - time.monotonic()))


def _restore(ctx: DrillContext, identity: Path) -> None:
    """Restore from the target, unless that would lose more than the budget. Until then, a timer can restart etcd."""
    fault_at = ctx.timeline.first(EventKind.FAULT)
    if fault_at is None:
        return
    ctx.recording.set_limit(IDLE_RATE)  # the writes to measure are over, and more load would only delay the restore

    def postpone_undo() -> None:
        undo, mark = dict.fromkeys(ctx.targets, START), drill_marker(ctx.owner, TOTAL_LOSS.name)
        arm(ctx.connections, undo, mark, RESTORE_SECONDS * ctx.scale)
        ctx.run_on(
            ctx.targets, lambda _name, host: host.run(IS_STOPPED).require("etcd is running: nothing is restored")
        )

    def review(proposal: Proposal[RestoreSummary]) -> None:
        postpone_undo()
        if data := proposal.summary.data:
            _require_recent(ctx, data.manifest.made, fault_at)
        ctx.durable_until = fault_at - MAX_LAG_SECONDS

    postpone_undo()
    with _select_latest(ctx, identity) as selection, ctx.unlocked():
        restore, command = Restore(selection), ("restore", "--identity", str(identity), "--from", str(selection.origin))
        outcome = run_operation(ctx.cluster, restore, Operator(ctx.timeline.emit, arguments=command, review=review))
    if data := outcome.summary.data:
        ctx.timeline.note(EventKind.NOTE, f"restored {data.moment or data.manifest.id} from {data.source}")


def _lose_all(ctx: DrillContext) -> Fault:
    """Build the fault that kills etcd, the recording of its changes and all uploads, on all etcd hosts at once."""
    identity = ctx.identity
    if identity is None:
        raise NotPossible("this drill restores a backup and needs the backups' private key: pass --identity FILE")
    members = tuple(member.name for member in ctx.cluster.etcd_members)
    return Fault(
        title=f"kill etcd and its backups on {', '.join(members)}",
        hosts=members,
        before=lambda ctx: _check_target(ctx, identity),
        before_seconds=BACKUP_SECONDS,
        inject=dict.fromkeys(members, KILL),
        undo=dict.fromkeys(members, START),
        recover=lambda ctx: _restore(ctx, identity),
        seconds=1.0,
    )


def _needs_continuous_backups(cluster: Cluster) -> str | None:
    if cluster.settings.backup.continuous and _remote_target(cluster):
        return None
    return "the inventory has no continuous backups to a remote target"


TOTAL_LOSS = Drill(
    name="total-loss-restore",
    title="All etcd hosts fail, and the cluster is restored from a target",
    loses=lambda _cluster: f"up to {MAX_LAG_SECONDS} s of every client's writes",
    budget=lambda _cluster: (loses_at_most(MAX_LAG_SECONDS),),
    prepare=_lose_all,
    needs=lambda cluster: own_cluster(cluster) or _needs_continuous_backups(cluster),
    breaks_quorum=True,
    recovery_timeout=300.0,
    in_suite=False,
    write_rate=WRITE_RATE,
)
