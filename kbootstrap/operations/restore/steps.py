"""The steps of a restore and of its undo. Pure functions.

Every script checks the current state, because it may run a second time. Old data is moved, never deleted.
"""

from collections.abc import Callable, Mapping

from kbootstrap.backups.serving.replay import APISERVER_LEASES
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.daemons import DAEMONS
from kbootstrap.components.etcd.backup import FAILURE_SERVICE
from kbootstrap.components.etcd.member_setup import MemberSetup, initial_cluster
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.records.restore_record import DONE, ETCD_DROP_IN, IN_PROGRESS, RestoreRecord
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step, write_file

STAGE = STATE_DIR / "restore"
SNAPSHOT = STAGE / "etcd.db"

FENCE = UNIT_DIRECTORY / f"{kube_apiserver.UNIT}.d" / "restore.conf"

STOPPED_UNITS = tuple(
    unit for daemon in DAEMONS if daemon.stops_for_restore for unit in (daemon.unit, *daemon.triggers)
)
"""The units that cache API objects, and those that would back up a half-restored cluster."""

ALWAYS = sh(t"false")
"""The `unless` condition of steps that must always run, because earlier phases of the plan make them necessary."""


Members = Mapping[str, MemberSetup]
PhaseSteps = Callable[[HostContext, RestoreRecord, Members], list[Step]]
"""Returns a host's steps in a phase of playbooks/restore.yml or restore-undo.yml."""


def fence(ctx: HostContext, record: RestoreRecord, _members: Members) -> list[Step]:
    """Return the steps that stop the API server and keep it down until the restore finishes, even across a reboot."""
    steps: list[Step] = []
    if ctx.host.is_control_plane or ctx.host.is_etcd:
        steps.append(File(IN_PROGRESS, record.model_dump_json().encode(), 0o600))
    if ctx.host.is_control_plane:
        text = f"# Written by kbootstrap: a restore is under way.\n[Unit]\nAssertPathExists=!{IN_PROGRESS}\n"
        steps.append(
            Command(
                "fence the apiserver",
                sh(t"{write_file(FENCE, text.encode(), 0o644, 'root', 'root')}\nsystemctl daemon-reload"),
                unless=sh(t"[ -e {FENCE} ]"),
            )
        )
    # Stopping a running backup starts FAILURE_SERVICE, which would stay failed after the loop has killed it.
    stop = sh(t"""\
systemctl stop --no-block {STOPPED_UNITS} 2>/dev/null || true
systemctl kill --signal=KILL {kube_apiserver.UNIT} 2>/dev/null || true
for unit in {STOPPED_UNITS}; do
  [ "$(systemctl show --property=LoadState --value $unit)" = not-found ] || systemctl stop $unit
done
systemctl reset-failed {FAILURE_SERVICE} 2>/dev/null || true""")
    active = sh(t"systemctl show --property=ActiveState --value {STOPPED_UNITS} | grep -qvxE '(inactive|failed|)'")
    steps.append(Command("stop the services that use the API", stop, unless=sh(t"! {active}")))
    return steps


def always(title: str, *lines: Script) -> Step:
    """Return a step whose script always runs, and is not shown."""
    return Command(title, joined(lines), unless=ALWAYS, shown=False)


def move_data_aside(ctx: HostContext, record: RestoreRecord, members: Members) -> list[Step]:
    """Return the step that stops the host's etcd member and moves its data aside, where an undo finds it.

    If an earlier attempt has done so, the current data is that attempt's, and does not take the old data's place.
    The member is killed: all stop at once, and in a graceful stop the leader would spend 6 s looking for a successor.
    """
    data = members[ctx.host.name].data
    directory, moved = data / record.aside, data / record.moved
    script = sh(t"""\
{layout_of(ctx.cluster).halt(etcd.UNIT)}
umask 077; mkdir -p {directory}
[ ! -d {directory}/restored ] || mv -T {directory}/restored {directory}/restored-{record.id}
if [ -e {directory}/moved ] || [ -d {directory}/member ]; then name=unused-{record.id}; else name=member; fi
[ ! -d {data}/member ] || mv -T {data}/member {directory}/$name
sync {directory}
touch {directory}/moved {moved}""")
    return [Command(f"move etcd's data to {directory}", script, unless=sh(t"[ -e {moved} ]"), effects=etcd.STOPS)]


def restore_snapshot(ctx: HostContext, record: RestoreRecord, members: Members) -> Step:
    """Return the step that creates the member's data from the snapshot, as a part of a new etcd cluster."""
    member = members[ctx.host.name]
    data, work = member.data, member.data / ".restoring"
    token = f"{ctx.cluster.name}-{record.id}"  # distinguishes the new cluster's members from earlier ones
    script = sh(t"""\
if [ -d {data}/member ]; then exit 0; fi
rm -rf {work}
{member.etcdutl} snapshot restore {SNAPSHOT} --data-dir={work} --name={member.name} \\
  --initial-cluster={initial_cluster(members)} --initial-advertise-peer-urls={member.peer_urls} \\
  --initial-cluster-token={token} \\
  --bump-revision={record.bump} --mark-compacted >/dev/null
chown -R {member.owner} {work}
chown {member.owner} {data}
sync {work}/member/snap/db
mv -T {work}/member {data}/member
rm -rf {work}
sync {data}""")
    return Command(
        f"restore {record.arguments}", script, unless=sh(t"[ -e {data / record.moved} ] && [ -d {data}/member ]")
    )


def move_data_back(ctx: HostContext, record: RestoreRecord, members: Members) -> Step:
    """Return the step that puts back etcd's data from before the restore, and keeps the restored data aside."""
    data = members[ctx.host.name].data
    directory = data / record.aside
    script = sh(t"""\
{layout_of(ctx.cluster).halt(etcd.UNIT)}
umask 077
if [ -e {directory}/moved ] || [ -d {directory}/member ]; then
  if [ -d {data}/member ] && [ ! -d {directory}/restored ]; then mv -T {data}/member {directory}/restored; fi
  if [ -d {directory}/member ]; then mv -T {directory}/member {data}/member; fi
  sync {data}
  rm -f {directory}/moved
fi""")
    return Command(f"put etcd's data back from {directory}", script, unless=ALWAYS, effects=etcd.STOPS)


def unfence(ctx: HostContext, record: RestoreRecord, _members: Members) -> list[Step]:
    """Allow the API server to start, restore etcd's normal startup, and delete the unencrypted snapshot."""
    steps: list[Step] = [Command("remove the snapshot", sh(t"rm -rf {STAGE}"), unless=ALWAYS)]
    if ctx.host.is_etcd:
        steps.append(_delete_apiserver_leases(ctx))
        steps.append(
            Command("reset etcd's start options", sh(t"rm -f {ETCD_DROP_IN}\nsystemctl daemon-reload"), unless=ALWAYS)
        )
    if ctx.host.is_control_plane:
        script = sh(t"rm -f {FENCE}\nrmdir {FENCE.parent} 2>/dev/null || true\nsystemctl daemon-reload")
        steps.append(Command("unfence the apiserver", script, unless=ALWAYS))
    return steps


def _delete_apiserver_leases(ctx: HostContext) -> Step:
    """Delete the API servers' leases, so that the Service `kubernetes` lists only running ones from the start.

    Otherwise it would also send pods to the API servers from the time of the backup, on abandoned or replaced hosts:
    their leases are restored with the backup, and a restore can finish before they expire.
    """
    delete = etcdctl_command(layout_of(ctx.cluster).etcdctl, "del", "--prefix", APISERVER_LEASES, seconds=10)
    return Command("delete stale apiserver leases", sh(t"{delete} >/dev/null"), unless=ALWAYS)


FINISHED = sh(t"[ ! -e {IN_PROGRESS} ] || mv -fT {IN_PROGRESS} {DONE}")
"""Shell command that records a restore as finished."""
UNDONE = sh(t"rm -f {IN_PROGRESS} {DONE}")
"""Shell command that removes the records of a restore."""
