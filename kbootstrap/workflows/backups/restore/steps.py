"""The steps of a restore and of its undo. Pure functions.

Every script checks the current state, because it may run a second time. Old data is moved, never deleted.
"""

from collections.abc import Callable, Mapping
from pathlib import PurePosixPath
from types import MappingProxyType

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.daemons import DAEMONS
from kbootstrap.components.service import UNIT_DIRECTORY, unit_path
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step, quote, write_file
from kbootstrap.steps.unit import Unit
from kbootstrap.workflows.backups.serving.replay import APISERVER_LEASES
from kbootstrap.workflows.hosts.restore_record import DONE, IN_PROGRESS, RestoreRecord

STAGE = STATE_DIR / "restore"
SNAPSHOT = STAGE / "etcd.db"

FENCE = UNIT_DIRECTORY / f"{kube_apiserver.UNIT}.d" / "restore.conf"

STOPPED_UNITS = tuple(
    unit for daemon in DAEMONS if daemon.stops_for_restore for unit in (daemon.unit, *daemon.triggers)
)
"""The units that cache API objects, and those that would back up a half-restored cluster."""

_ETCD_DROP_IN = PurePosixPath("/run/systemd/system") / f"{etcd.UNIT}.d" / "restore.conf"
"""A temporary drop-in for etcd, which a reboot removes."""

_STOP_ETCD = f"""\
systemctl stop --no-block {etcd.UNIT} 2>/dev/null || true
systemctl kill --signal=KILL {etcd.UNIT} 2>/dev/null || true
systemctl stop {etcd.UNIT} 2>/dev/null || true
if systemctl is-active --quiet {etcd.UNIT}; then echo "etcd does not stop" >&2; exit 1; fi"""
"""Kills etcd: all members stop at once, and in a graceful stop the leader would spend 6 s looking for a successor
(etcd, leadership transfer). Acknowledged writes are already on disk."""

ALWAYS = "false"
"""The `unless` condition of steps that must always run, because earlier phases of the plan make them necessary."""

_START_ETCD = Command("start etcd", f"systemctl start --no-block {etcd.UNIT}", unless=ALWAYS)
"""etcd was running at planning time and has been stopped since, so its Unit step would not start it."""


def fence(ctx: HostContext, record: RestoreRecord) -> list[Step]:
    """Return the steps that stop the API server and keep it down until the restore finishes, even across a reboot."""
    units = " ".join(STOPPED_UNITS)
    steps: list[Step] = []
    if ctx.host.is_control_plane or ctx.host.is_etcd:
        steps.append(File(IN_PROGRESS, record.model_dump_json().encode(), 0o600))
    if ctx.host.is_control_plane:
        text = f"# Written by kbootstrap: a restore is under way.\n[Unit]\nAssertPathExists=!{IN_PROGRESS}\n"
        steps.append(
            Command(
                "fence the apiserver",
                f"{write_file(FENCE, text.encode(), 0o644, 'root', 'root')}\nsystemctl daemon-reload",
                unless=f"[ -e {FENCE} ]",
            )
        )
    stop = f"""\
systemctl stop --no-block {units} 2>/dev/null || true
systemctl kill --signal=KILL {kube_apiserver.UNIT} 2>/dev/null || true
for unit in {units}; do
  [ "$(systemctl show --property=LoadState --value $unit)" = not-found ] || systemctl stop $unit
done"""
    active = f"systemctl show --property=ActiveState --value {units} | grep -qvxE '(inactive|failed|)'"
    return [*steps, Command("stop the services that use the API", stop, unless=f"! {active}")]


def move_data_aside(ctx: HostContext, record: RestoreRecord) -> list[Step]:
    """Return the step that stops the host's etcd member and moves its data aside, where an undo finds it.

    If an earlier attempt has done so, the current data is that attempt's, and does not take the old data's place.
    """
    directory = record.aside
    script = f"""\
{_STOP_ETCD}
umask 077; mkdir -p {directory}
[ ! -d {directory}/restored ] || mv -T {directory}/restored {directory}/restored-{record.id}
if [ -e {directory}/moved ] || [ -d {directory}/member ]; then name=unused-{record.id}; else name=member; fi
[ ! -d {etcd.DATA}/member ] || mv -T {etcd.DATA}/member {directory}/$name
sync {directory}
touch {directory}/moved {record.moved}"""
    return [Command(f"move etcd's data to {directory}", script, unless=f"[ -e {record.moved} ]")]


def restore_member(ctx: HostContext, record: RestoreRecord) -> list[Step]:
    """Return the steps that configure etcd from the inventory, restore the snapshot, and start the member."""
    steps = etcd.etcd(ctx)
    return [
        *(step for step in steps if not isinstance(step, Unit)),
        _restore_snapshot(ctx, record),
        _skip_corruption_check(),
        *(step for step in steps if isinstance(step, Unit)),
        _START_ETCD,
    ]


def _restore_snapshot(ctx: HostContext, record: RestoreRecord) -> Step:
    host, data = ctx.host, etcd.DATA
    work = data / ".restoring"
    members = ",".join(f"{other.name}={etcd.peer_url(other)}" for other in ctx.cluster.etcd_members)
    token = f"{ctx.cluster.name}-{record.id}"  # distinguishes the new cluster's members from earlier ones
    script = f"""\
if [ -d {data}/member ]; then exit 0; fi
rm -rf {work}
{ETCD.path("etcdutl")} snapshot restore {SNAPSHOT} --data-dir={work} --name={host.name} \\
  --initial-cluster={quote(members)} --initial-advertise-peer-urls={etcd.peer_url(host)} \\
  --initial-cluster-token={quote(token)} \\
  --bump-revision={record.bump} --mark-compacted >/dev/null
chown -R {etcd.USER}:{etcd.USER} {work}
sync {work}/member/snap/db
mv -T {work}/member {data}/member
rm -rf {work}
sync {data}"""
    return Command(
        f"restore {record.arguments}",
        script,
        unless=f"[ -e {record.moved} ] && [ -d {data}/member ]",
    )


def _skip_corruption_check() -> Step:
    """Disable etcd's initial corruption check until the restore has finished.

    Members that start together respond to each other only after that check, so each would wait 6 s per peer (etcd 3.6,
    InitialCheck; 13 s measured). The phase `in-step` compares their hashes instead.
    """
    script = f"""\
mkdir -p {_ETCD_DROP_IN.parent}
{{ printf '[Service]\\nExecStart=\\n'
  sed -n '/^ExecStart=/,/[^\\\\]$/p' {unit_path(etcd.UNIT)} |
    sed 's/\\(InitialCorruptCheck\\|initial-corrupt-check\\)=true/\\1=false/'
}} >{_ETCD_DROP_IN}
systemctl daemon-reload"""
    return Command("start etcd's members together", script, unless=ALWAYS)


def move_data_back(ctx: HostContext, record: RestoreRecord) -> list[Step]:
    """Return the steps that put back etcd's data from before the restore, and keep the restored data aside."""
    directory, data = record.aside, etcd.DATA
    script = f"""\
{_STOP_ETCD}
umask 077
if [ -e {directory}/moved ] || [ -d {directory}/member ]; then
  if [ -d {data}/member ] && [ ! -d {directory}/restored ]; then mv -T {data}/member {directory}/restored; fi
  if [ -d {directory}/member ]; then mv -T {directory}/member {data}/member; fi
  sync {data}
  rm -f {directory}/moved
fi"""
    return [
        Command(f"put etcd's data back from {directory}", script, unless=ALWAYS),
        _skip_corruption_check(),
        _START_ETCD,
    ]


def unfence(ctx: HostContext, record: RestoreRecord) -> list[Step]:
    """Allow the API server to start, restore etcd's normal startup, and delete the unencrypted snapshot."""
    steps: list[Step] = [Command("remove the snapshot", f"rm -rf {STAGE}", unless=ALWAYS)]
    if ctx.host.is_etcd:
        steps.append(_delete_apiserver_leases())
        steps.append(
            Command("reset etcd's start options", f"rm -f {_ETCD_DROP_IN}\nsystemctl daemon-reload", unless=ALWAYS)
        )
    if ctx.host.is_control_plane:
        script = f"rm -f {FENCE}\nrmdir {FENCE.parent} 2>/dev/null || true\nsystemctl daemon-reload"
        steps.append(Command("unfence the apiserver", script, unless=ALWAYS))
    return steps


def _delete_apiserver_leases() -> Step:
    """Delete the API servers' leases, so that the Service `kubernetes` lists only running ones from the start.

    Otherwise it would also send pods to the API servers from the time of the backup, on abandoned or replaced hosts:
    their leases are restored with the backup, and a restore can finish before they expire.
    """
    delete = f"{LOCAL_BIN}/etcdctl --command-timeout=10s del --prefix {APISERVER_LEASES} >/dev/null"
    return Command("delete stale apiserver leases", delete, unless=ALWAYS)


FINISHED = f"[ ! -e {IN_PROGRESS} ] || mv -fT {IN_PROGRESS} {DONE}"
"""Shell command that records a restore as finished."""
UNDONE = f"rm -f {IN_PROGRESS} {DONE}"
"""Shell command that removes the records of a restore."""

PHASES: Mapping[str, Callable[[HostContext, RestoreRecord], list[Step]]] = MappingProxyType(
    {"fence": fence, "aside": move_data_aside, "etcd": restore_member, "back": move_data_back, "unfence": unfence}
)
"""Step builders by phase in playbooks/restore.yml and playbooks/restore-undo.yml. Their other phases use components."""
