"""Backups of the local-path add-on's volumes: a script and a timer on the nodes that hold them."""

import json
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.agent.batch import BUSY_EXIT_CODE
from kbootstrap.components.binaries import CRICTL, KUBECTL, LIBEXEC, RESTIC
from kbootstrap.components.cluster.kubectl import CACHE
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.backup import (
    SEARCH_PATH,
    install_binaries,
    remote_path,
    sftp_servers,
    target_files,
)
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import unit_path
from kbootstrap.facts.installed.membership import IDENTITY
from kbootstrap.facts.installed.volume_backups import LAST_RESULT, STATE
from kbootstrap.facts.kubernetes.api import ADMIN_CONF, KUBELET_CONF, request_script
from kbootstrap.model.cluster import Cluster, Host, backs_up_volumes
from kbootstrap.model.sections.backup import Backup, Keep
from kbootstrap.render.renderer import render, render_file
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit

SERVICE = "volume-backup.service"
TIMER = "volume-backup.timer"
SCRIPT = LIBEXEC / "volume-backup"
RCLONE = CONFIG_DIR / "volume-backup.conf"
KNOWN_HOSTS = STATE / "known_hosts"
LOCAL_PATH = "rancher.io/local-path"
"""The provisioner whose volumes are backed up."""
SUBDIRECTORY = "volumes"
"""Where the restic repositories are, in the cluster's directory at a target."""

COPY_SECONDS = 6 * 3600
"""Timeout for copying one volume: 800 GB at the default bandwidth."""
RUN_SECONDS = 23 * 3600
DAMAGED_EXIT_CODE = 65
"""The script has restored a volume except for its damaged files (EX_DATAERR)."""

_MIN_ORPHAN_DAYS = 7


@dataclass(frozen=True, slots=True)
class VolumeBackupScript:
    """Input of the volume backup script for one host. Strings are shell-quoted."""

    host: str
    hosts: tuple[str, ...]
    control_planes: tuple[str, ...]
    recipients: tuple[str, ...]
    keep: str
    metrics: str
    bandwidth: str
    targets: Mapping[str, str]
    servers: Mapping[str, str]
    append_only: tuple[str, ...]
    restricted: tuple[str, ...]
    query: str
    identity: PurePosixPath = IDENTITY
    search_path: str = f"{RESTIC.current}:{SEARCH_PATH}"
    state: PurePosixPath = STATE
    last: PurePosixPath = LAST_RESULT
    rclone: PurePosixPath = RCLONE
    crictl: str = str(CRICTL.path())
    kubectl: str = f"{KUBECTL.path()} --kubeconfig={ADMIN_CONF} --cache-dir={CACHE}"
    copy_seconds: int = COPY_SECONDS
    api_seconds: int = 60
    hook_budget: int = 1800
    lock_seconds: int = 1800
    shares: int = 28
    damaged: int = DAMAGED_EXIT_CODE
    busy: int = BUSY_EXIT_CODE


def volume_backup(ctx: HostContext) -> list[Step]:
    """Configure volume backups on a host, or remove them and the targets' credentials.

    Healthy when `/opt/kbootstrap/libexec/volume-backup run` succeeds.
    """
    wanted = ctx.cluster.settings.backup
    if not backs_up_volumes(ctx.cluster, ctx.host):
        return [*_remove_schedule(), _remove_script()]
    targets = {name: target.for_volumes() for name, target in wanted.targets.items()}
    return [
        *install_binaries(ctx),
        *RESTIC.install(ctx),
        Directory(STATE, 0o700),
        Directory(KNOWN_HOSTS, 0o700),
        File(SCRIPT, render("volumes/volume-backup.sh.j2", script_variables(ctx.cluster, ctx.host)), 0o755),
        *target_files(ctx, wanted.model_copy(update={"targets": targets}), RCLONE, KNOWN_HOSTS),
        *_schedule(wanted),
    ]


def script_variables(cluster: Cluster, host: Host) -> VolumeBackupScript:
    """Return the template variables of a host's volume backup script."""
    wanted = cluster.settings.backup
    lists = ["/api/v1/persistentvolumes", "/api/v1/persistentvolumeclaims"]
    if host.is_control_plane:  # it may back up shared volumes, whose pods are on any node
        query = request_script([*lists, "/api/v1/pods", "/api/v1/nodes"], seconds=60)
    else:
        pods = f"/api/v1/pods?fieldSelector=spec.nodeName%3D{host.name}"
        query = request_script([*lists, pods], kubeconfig=KUBELET_CONF, seconds=60)
    window = wanted.keep.changes_hours + 24 if wanted.continuous else 0  # changes are pruned a day at a time
    keep = {**wanted.keep.model_dump(), "orphan_days": orphan_days(wanted.keep), "window_hours": window}
    return VolumeBackupScript(
        host=host.name,
        hosts=tuple(node.name for node in cluster.nodes if backs_up_volumes(cluster, node)),
        control_planes=tuple(one.name for one in cluster.control_planes) if host.is_control_plane else (),
        recipients=wanted.recipients,
        keep=shlex.quote(json.dumps(keep)),
        metrics=shlex.quote(str(wanted.metrics)),
        bandwidth=wanted.bandwidth,
        targets={
            name: shlex.quote(f"{remote_path(name, target, cluster.name)}/{SUBDIRECTORY}")
            for name, target in wanted.targets.items()
        },
        servers=sftp_servers(wanted),
        append_only=tuple(name for name, target in wanted.targets.items() if target.append_only),
        restricted=tuple(name for name, target in wanted.targets.items() if target.volume_account),
        query=query.rstrip(),
    )


def orphan_days(keep: Keep) -> int:
    """How long a repository is kept after its last backup: the longest period of the retention policy."""
    return max(_MIN_ORPHAN_DAYS, keep.hourly // 24 + 1, keep.daily, 7 * keep.weekly, 31 * keep.monthly)


def schedule_of(wanted: Backup) -> str | None:
    """When volumes are backed up: with etcd, or daily if its backups are continuous without a schedule."""
    return wanted.schedule or ("daily" if wanted.continuous else None)


def _schedule(wanted: Backup) -> list[Step]:
    if (schedule := schedule_of(wanted)) is None:
        return _remove_schedule()
    service = render_file(
        "volumes/volume-backup.service.j2",
        program=SCRIPT,
        on_failure=wanted.on_failure,
        busy=BUSY_EXIT_CODE,
        seconds=RUN_SECONDS,
    )
    return [
        File(unit_path(SERVICE), service),
        File(unit_path(TIMER), render_file("volumes/volume-backup.timer.j2", schedule=schedule)),
        Unit(TIMER, (unit_path(TIMER), unit_path(SERVICE))),
        _back_up_for_new_recipients(wanted),
    ]


def _back_up_for_new_recipients(wanted: Backup) -> Step:
    """Start a backup after a change of recipients: only a run gives the new keys the repositories' passwords."""
    record, recipients = STATE / "recipients", shlex.quote(" ".join(sorted(wanted.recipients)))
    return Command(
        "record the recipients, and back up the volumes if they have changed",
        f"[ ! -e {record} ] || systemctl restart --no-block {SERVICE}\necho {recipients} >{record}",
        unless=f"grep -qsxF {recipients} {record}",
    )


def _remove_schedule() -> list[Step]:
    return [RetiredUnit(unit_path(name)) for name in (TIMER, SERVICE)]


def _remove_script() -> Step:
    """Remove the script, the credentials and the last result. The passwords stay, to continue the same repositories."""
    return Command(
        "remove the volume backup script",
        f"eval \"$(grep '^readonly METRICS=' {SCRIPT})\"\n"
        f'rm -f "$METRICS/volume-backup.prom" {LAST_RESULT} {RCLONE} {SCRIPT}',
        unless=f"[ ! -e {SCRIPT} ]",
    )
