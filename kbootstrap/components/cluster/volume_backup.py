"""Backups of the local-path add-on's volumes: a job of the agent and its timer on the nodes that hold them."""

from kbootstrap.agent.batch import BUSY_EXIT_CODE
from kbootstrap.agent.storage.lines import volume_directory
from kbootstrap.agent.volumes.config import METRICS, Config
from kbootstrap.components.agent import Job, clock_servers
from kbootstrap.components.binaries import CRICTL, LIBEXEC, RESTIC
from kbootstrap.components.cluster.kubectl import ADMIN_KUBECTL
from kbootstrap.components.context import HostContext
from kbootstrap.components.etcd.backup import (
    SEARCH_PATH,
    backup_command,
    install_binaries,
    remove_metrics,
    target_configs,
    target_files,
)
from kbootstrap.components.etcd.local_targets import mount_units, record_mounts
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import unit_file, unit_path
from kbootstrap.facts.installed.membership import IDENTITY
from kbootstrap.facts.installed.volume_backups import LAST_RESULT, STATE
from kbootstrap.kube.requests import ADMIN_CONF, KUBELET_CONF
from kbootstrap.model.cluster import Cluster, Host, backs_up_volumes
from kbootstrap.model.forks import line_of
from kbootstrap.model.sections.backup import Backup, Keep
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit

SERVICE = "volume-backup.service"
TIMER = "volume-backup.timer"
SCRIPT = LIBEXEC / "volume-backup"
RCLONE = CONFIG_DIR / "volume-backup.conf"
KNOWN_HOSTS = STATE / "known_hosts"
JOB = Job("volumes", CONFIG_DIR / "volume-backup.json")

COPY_SECONDS = 6 * 3600
"""Timeout for copying one volume: 800 GB at the default bandwidth."""
RUN_SECONDS = 23 * 3600

_MIN_ORPHAN_DAYS = 7


def volume_backup(ctx: HostContext) -> list[Step]:
    """Configure volume backups on a host, or remove them and the targets' credentials.

    Healthy when `/opt/kbootstrap/libexec/volume-backup run` succeeds.
    """
    wanted = ctx.cluster.settings.backup.for_volumes()
    if not backs_up_volumes(ctx.cluster, ctx.host):
        return [*_remove_schedule(), _remove_script()]
    return [
        *install_binaries(ctx),
        *RESTIC.install(ctx),
        Directory(STATE, 0o700),
        Directory(KNOWN_HOSTS, 0o700),
        *JOB.install(config_of(ctx.cluster, ctx.host)),
        backup_command(JOB, SCRIPT, wanted),
        *record_mounts(wanted, SCRIPT, STATE),
        *target_files(ctx, wanted, RCLONE, KNOWN_HOSTS),
        *_schedule(wanted),
    ]


def config_of(cluster: Cluster, host: Host) -> Config:
    """Return the configuration of a host's `volume-backup`."""
    wanted, fork = cluster.settings.backup.for_volumes(), line_of(cluster.forks)
    window = wanted.keep.changes_hours + 24 if wanted.continuous else 0  # changes are pruned a day at a time
    return Config(
        host=host.name,
        hosts=tuple(node.name for node in cluster.nodes if backs_up_volumes(cluster, node)),
        control_planes=tuple(node.name for node in cluster.control_planes) if host.is_control_plane else (),
        recipients=wanted.recipients,
        keep={**wanted.keep.periods, "orphan_days": orphan_days(wanted.keep), "window_hours": window},
        targets=target_configs(wanted, volume_directory(cluster.name, fork), RCLONE, KNOWN_HOSTS, COPY_SECONDS),
        restricted=tuple(name for name, target in wanted.targets.items() if target.volume_account),
        state=str(STATE),
        last=str(LAST_RESULT),
        metrics=str(wanted.metrics),
        identity=str(IDENTITY),
        kubeconfig=str(ADMIN_CONF if host.is_control_plane else KUBELET_CONF),
        ca=str(CA_CERTIFICATE),
        search_path=f"{RESTIC.current}:{SEARCH_PATH}",
        crictl=str(CRICTL.path()),
        kubectl=ADMIN_KUBECTL,
        clocks=clock_servers(cluster, host),
        fork=fork,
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
        mounts=mount_units(wanted),
        busy=BUSY_EXIT_CODE,
        seconds=RUN_SECONDS,
    )
    return [
        unit_file(SERVICE, service),
        unit_file(TIMER, render_file("volumes/volume-backup.timer.j2", schedule=schedule)),
        Unit(TIMER, (unit_path(TIMER), unit_path(SERVICE))),
        _back_up_for_new_recipients(wanted),
    ]


def _back_up_for_new_recipients(wanted: Backup) -> Step:
    """Start a backup after a change of recipients: only a run gives the new keys the repositories' passwords."""
    record, recipients = STATE / "recipients", " ".join(sorted(wanted.recipients))
    return Command(
        "record the recipients, and back up the volumes if they have changed",
        sh(t"[ ! -e {record} ] || systemctl restart --no-block {SERVICE}\necho {recipients} >{record}"),
        unless=sh(t"grep -qsxF {recipients} {record}"),
    )


def _remove_schedule() -> list[Step]:
    return [RetiredUnit(unit_path(name)) for name in (TIMER, SERVICE)]


def _remove_script() -> Step:
    """Remove the script, the credentials and the last result. The passwords stay, to continue the same repositories."""
    return Command(
        "remove the volume backup script",
        sh(t"{remove_metrics(SCRIPT, METRICS)}\nrm -f {LAST_RESULT} {RCLONE} {JOB.config} {SCRIPT}"),
        unless=sh(t"[ ! -e {SCRIPT} ]"),
    )
