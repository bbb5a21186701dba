"""Backups of etcd and the cluster's keys: a command, a timer and a recorder of changes on every etcd host."""

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePath, PurePosixPath

from kbootstrap.agent.backup import config as job
from kbootstrap.agent.batch import BUSY_EXIT_CODE
from kbootstrap.agent.storage.lines import line_directory
from kbootstrap.agent.storage.rclone import TargetConfig
from kbootstrap.components import binaries
from kbootstrap.components.agent import Job, clock_servers
from kbootstrap.components.binaries import LIBEXEC, LOCAL_BIN
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.etcd import UNIT as ETCD_UNIT
from kbootstrap.components.control_plane.etcd import client_url
from kbootstrap.components.etcd import etcd_tools
from kbootstrap.components.etcd.local_targets import local_mounts, mount_units, record_mounts
from kbootstrap.components.host.system import CONFIG_DIR, REGISTRY_STORAGE
from kbootstrap.components.node.markers import MARKERS
from kbootstrap.components.service import STRICT_SANDBOX, Service, unit_file, unit_path, unit_word
from kbootstrap.errors import ArtifactError, UnusableFiles
from kbootstrap.facts.installed.inventory import FORMER_INVENTORY, INVENTORY
from kbootstrap.facts.installed.membership import BACKUP_JOB, IDENTITY
from kbootstrap.facts.installed.pki import RELOAD_FLAG
from kbootstrap.facts.installed.signing import SIGNING_KEY
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.forks import line_of
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.model.sections.backup import Backup, Target
from kbootstrap.model.versions import Version
from kbootstrap.pki import paths
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.recover import KEY_FILES
from kbootstrap.render.renderer import render, render_file
from kbootstrap.shell import Script, quote, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import delete_replaceable
from kbootstrap.steps.file import Absent, Directory, File
from kbootstrap.steps.sealed import SealedArchive
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit

SERVICE = job.SERVICE
TIMER = "etcd-backup.timer"
FAILURE_SERVICE = "etcd-backup-failed.service"
RECORDER = "etcd-backup-changes.service"
SCRIPT = LIBEXEC / "etcd-backup"
FORMER_RETENTION = LIBEXEC / "etcd-backup-retention.awk"
CONFIG = CONFIG_DIR / "backup"
JOB = Job("backup", BACKUP_JOB)
RECIPIENTS = CONFIG / "recipients"
KEY_DIGESTS = CONFIG / "keys.sha256"
SEALED_KEYS = CONFIG / "keys.tar.age"
"""On a dedicated etcd host: the cluster's keys, encrypted for the recipients, so that its backups are complete."""
SEALED_DIGEST = CONFIG / "keys.tar.sha256"
RCLONE = CONFIG / "rclone.conf"
DIRECTORY = STATE_DIR / "backups"
TARGET_CACHE = DIRECTORY / job.CACHE
KNOWN_HOSTS = DIRECTORY / ".known_hosts"
"""A file for each SFTP target: its host keys, from the inventory or from the first contact."""
RECORDER_STATE = DIRECTORY / job.STATE
LAST_RESULT = DIRECTORY / job.LAST
SEARCH_PATH = f"{binaries.AGE.current}:{binaries.RCLONE.current}"
"""What the backup scripts put first in PATH. restic also looks for rclone there."""

STAGGER_SECONDS = 30
"""Delay between the scheduled backups of successive hosts, so that not all members' disks are busy at once."""
RUN_SECONDS = 3 * 3600
"""Timeout of one backup: upload 8 GiB (etcd's maximum) to a target at 2 MB/s, and read it back."""

LIMITS: Mapping[str, str] = frozendict({"CPUQuota": "20%", "CPUQuotaPeriodSec": "20ms"})
"""systemd settings that limit a backup to a fifth of one CPU. etcd streams a snapshot as fast as it is read, which
delays writes on hosts with few CPUs. At this rate, about 40 MB/s, it does not (tests/e2e/test_backup_load.py).
"""

_DEFAULTS: Mapping[str, Mapping[str, str]] = frozendict(
    {
        "s3": {"no_check_bucket": "true"},  # a missing bucket must be an error, not be recreated
        "sftp": {"disable_hashcheck": "true"},  # uploads are read back anyway, and many servers run no commands
    }
)

_SAVED_FILES = (*KEY_FILES, SEALED_KEYS, SIGNING_KEY, *(marker.path for marker in MARKERS))

_CHECKS_HOST_KEYS = Version(1, 54, 0)
"""Earlier versions of rclone ignore `known_hosts_file`."""

_READ_ONLY = (("boot",), ("etc",), ("usr",))
"""The top directories that `ProtectSystem=full` protects."""
_REMOTE_TYPES = ("s3", "sftp")
"""Other backends of rclone may write to a directory of the host."""


@dataclass(frozen=True, slots=True)
class _Service:
    options: Mapping[str, str]
    on_failure: tuple[str, ...] = ()
    delay: int = 0
    mounts: tuple[str, ...] = ()
    program: PurePosixPath = SCRIPT
    busy: int = BUSY_EXIT_CODE
    seconds: int = RUN_SECONDS


def backup(ctx: HostContext) -> list[Step]:
    """Configure backups on an etcd host, or remove the timer if the inventory has none.

    Healthy when `/opt/kbootstrap/libexec/etcd-backup run` prints an ID.
    """
    wanted = ctx.cluster.settings.backup
    if not ctx.host.is_etcd:
        return []
    if not wanted.on:
        return uninstall()
    return [
        *install_binaries(ctx),
        *_files(ctx, wanted),
        *_schedule(ctx, wanted),
        *_recorder(ctx, wanted),
        Absent(FORMER_RETENTION),
    ]


def install_binaries(ctx: HostContext) -> list[Step]:
    """Install age and, if there are targets, rclone. Raises ArtifactError if that rclone would not check host keys."""
    if any(target.has_host_key for target in ctx.cluster.settings.backup.targets.values()):
        rclone = ctx.artifacts["rclone"].ref
        if Version.parse(rclone.version) < _CHECKS_HOST_KEYS:
            raise ArtifactError(
                f"{rclone} cannot check the host key of an SFTP target",
                hint="create a new bundle with this version of kbootstrap, or remove `artifacts.versions.rclone`",
            )
    return [step for wanted in binaries.backup_binaries(ctx.cluster) for step in wanted.install(ctx)]


def uninstall() -> list[Step]:
    """Remove the backup timer, script and configuration from a host. Its backups and their signing key stay."""
    return [
        *_remove_recorder(),
        *_retire(TIMER, SERVICE, FAILURE_SERVICE),
        *map(Absent, (RCLONE, RECIPIENTS, FORMER_INVENTORY, KEY_DIGESTS, SEALED_KEYS, SEALED_DIGEST)),
        *map(Absent, (JOB.config, FORMER_RETENTION)),
        _remove_script(),
    ]


def target_files(ctx: HostContext, wanted: Backup, config: PurePosixPath, known_hosts: PurePosixPath) -> list[File]:
    """The targets' host keys and rclone's configuration; none if one of them is neither usable nor installed."""
    known = {name: known_hosts / name for name, target in wanted.targets.items() if target.has_host_key}
    keys = {known_hosts / name: target.known_hosts for name, target in wanted.targets.items() if target.known_hosts}
    with suppress(UnusableFiles):
        content = ctx.content(config, "backup", lambda: rclone_config(wanted, ctx.files, known))
        files = [File(path, ctx.content(path, "backup", source), 0o600) for path, source in keys.items()]
        return [*files, File(config, content, 0o600, secret=True)]
    return []


def _files(ctx: HostContext, wanted: Backup) -> list[Step]:
    return [
        Directory(CONFIG, 0o700),
        Directory(DIRECTORY, 0o700),
        *([File(SIGNING_KEY, ctx.signing_key.content, 0o600, secret=True)] if ctx.signing_key else []),
        File(RECIPIENTS, "".join(f"{key}\n" for key in wanted.recipients).encode(), 0o600),
        _key_digests(ctx),
        *_sealed_keys(ctx, wanted),
        *(target_files(ctx, wanted, RCLONE, KNOWN_HOSTS) if wanted.targets else [Absent(RCLONE)]),
        *JOB.install(config_of(ctx, wanted)),
        backup_command(JOB, SCRIPT, wanted),
        *record_mounts(wanted, SCRIPT, DIRECTORY),
        Absent(FORMER_INVENTORY),
    ]


def _key_digests(ctx: HostContext) -> Step:
    """Write checksums of the PKI files, so that a backup detects a damaged certificate or key without parsing it."""
    if not ctx.host.is_control_plane or ctx.keys is None:
        return Absent(KEY_DIGESTS)
    files = (file for file in pki_files(ctx.pki) if file.path not in (paths.ENCRYPTION_CONFIG, paths.ROTATION))
    lines = "".join(f"{hashlib.sha256(file.content).hexdigest()}  {file.path}\n" for file in files)
    return File(KEY_DIGESTS, lines.encode(), 0o600, secret=True)  # masked: each plan for a new cluster has other keys


def _sealed_keys(ctx: HostContext, wanted: Backup) -> list[Step]:
    if ctx.host.is_control_plane or ctx.keys is None:
        return [Absent(SEALED_KEYS), Absent(SEALED_DIGEST)]
    members = {str(file.path).lstrip("/"): file.content for file in pki_files(ctx.pki)}
    return [SealedArchive(SEALED_KEYS, SEALED_DIGEST, members, wanted.recipients)]


def config_of(ctx: HostContext, wanted: Backup) -> job.Config:
    """Return the configuration of the host's `etcd-backup`."""
    cluster, keep = ctx.cluster, wanted.keep
    reloads, is_own = RELOAD_FLAG in cluster.settings.kube_apiserver.extra_args, not layout_of(cluster).tool
    directory = line_directory(cluster.name, line_of(cluster.forks))
    return job.Config(
        cluster=cluster.name,
        host=ctx.host.name,
        kubernetes=str(cluster.kubernetes),
        members={member.name: client_url(member) for member in cluster.etcd_members},
        targets=target_configs(wanted, directory, RCLONE, KNOWN_HOSTS, job.COPY_SECONDS),
        upload=wanted.upload,
        keep=keep.periods,
        changes_hours=keep.changes_hours,
        changes_bytes=keep.changes_gib * 2**30,
        directory=str(DIRECTORY),
        metrics=str(wanted.metrics),
        search_path=SEARCH_PATH,
        etcdctl=str(LOCAL_BIN / "etcdctl" if is_own else etcd_tools.ETCDCTL),
        etcdutl=str(LOCAL_BIN / "etcdutl" if is_own else etcd_tools.ETCDUTL),
        recipients=str(RECIPIENTS),
        inventory=str(INVENTORY),
        identity=str(IDENTITY),
        keys=[str(path.relative_to("/")) for path in _SAVED_FILES],
        signing_key=str(SIGNING_KEY),
        key_digests=str(KEY_DIGESTS),
        sealed_digest=str(SEALED_DIGEST),
        encryption=str(paths.ENCRYPTION_CONFIG),
        running_encryption=str(paths.ENCRYPTION_CONFIG if reloads else paths.RUNNING_ENCRYPTION_CONFIG),
        images=str(REGISTRY_STORAGE) if ctx.host.is_control_plane and cluster.settings.registry.backed_up else "",
        layout="" if is_own else str(etcd_tools.LAYOUT),
        clocks=clock_servers(cluster, ctx.host),
        forks=[fork.model_dump(mode="json") for fork in cluster.forks or ()],
    )


def target_configs(
    wanted: Backup, directory: str, rclone: PurePath, known_hosts: PurePath, timeout: int
) -> dict[str, TargetConfig]:
    """Describe the targets for a job that uses `directory` at each of them."""
    mounts = local_mounts(wanted, known_hosts.parent)
    return {
        name: TargetConfig(
            path=remote_path(name, target, directory),
            rclone=str(rclone),
            append_only=target.append_only,
            bandwidth=wanted.bandwidth,
            timeout=timeout,
            server=(target.options.get("host", ""), target.options.get("port", "22")) if target.has_host_key else (),
            known_hosts=str(known_hosts / name),
            mount=mounts.get(name),
        )
        for name, target in wanted.targets.items()
    }


def backup_command(of: Job, path: PurePosixPath, wanted: Backup) -> File:
    """Write a backup job's command. Like the scripts of earlier releases, it has a line for `remove_metrics`."""
    return of.script(path, preamble=sh(t"readonly METRICS={wanted.metrics}\n"))


def remove_metrics(command: PurePosixPath, name: str) -> Script:
    """Return shell code that removes a file from the metrics' directory of an installed command."""
    return sh(t"""eval "$(sed -n 's/^readonly METRICS=/METRICS=/p' {command})"\nrm -f "${{METRICS:-}}/{name}\"""")


def rclone_config(wanted: Backup, files: Mapping[Path, bytes], known: Mapping[str, PurePath]) -> bytes:
    """Render rclone's configuration, including secrets. `files` has the contents of the secret files.

    `known` maps targets to their known_hosts files. Without one, rclone accepts any host key.
    """
    remotes = {name: _remote(target, files) for name, target in wanted.targets.items()}
    for name, path in known.items():
        remotes[name]["known_hosts_file"] = str(path)
    return render_file("backup/rclone.conf.j2", targets=remotes)


def remote_path(name: str, target: Target, cluster: str) -> str:
    """The rclone path of a cluster's backups on `target`, the backup destination whose rclone remote is `name`."""
    return f"{name}:{target.path.rstrip('/')}/{cluster}"


def _remote(target: Target, files: Mapping[Path, bytes]) -> dict[str, str]:
    """The target's rclone settings. Each value is one line; line breaks in a key become `\\n`."""
    secrets = {
        name: files[source.file].decode().strip().replace("\r", "").replace("\n", "\\n")
        for name, source in target.secrets.items()
    }
    return {"type": target.type, **_DEFAULTS.get(target.type, {}), **target.options, **secrets}


def _sandbox(ctx: HostContext, wanted: Backup) -> dict[str, str]:
    """systemd settings for the backup script: it reads keys as root and reaches any target, but writes little."""
    local = (PurePosixPath(target.path) for target in wanted.targets.values() if target.type == "local")
    optional = sorted({str(wanted.metrics), *(str(path) for path in local if path.parts[1:2] in _READ_ONLY)})
    writes = " ".join((str(DIRECTORY), *(unit_word(f"-{path}", dollar="$") for path in optional)))
    # Another tool's etcdctl and keys are found through /proc.
    capabilities = layout_of(ctx.cluster).backup_capabilities
    options = {**STRICT_SANDBOX, "CapabilityBoundingSet": capabilities, "ReadWritePaths": writes, "UMask": "0077"}
    if any(target.type not in _REMOTE_TYPES for target in wanted.targets.values()):
        # ReadWritePaths would not cover a directory that is created, or recreated, after the unit has started.
        options |= {"ProtectSystem": "full", "ProtectHome": "no", "PrivateTmp": "no"}
    return options


def _schedule(ctx: HostContext, wanted: Backup) -> list[Step]:
    """Install the service that takes a backup, if a timer or the recorder starts it, and that timer."""
    if wanted.schedule is None and not wanted.continuous:
        return _retire(TIMER, SERVICE, FAILURE_SERVICE)
    delay, options = ctx.cluster.etcd_members.index(ctx.host) * STAGGER_SECONDS, _sandbox(ctx, wanted)
    service = _Service({**options, **LIMITS}, (FAILURE_SERVICE, *wanted.on_failure), delay, mount_units(wanted))
    files = [
        unit_file(SERVICE, render("backup/etcd-backup.service.j2", service)),
        File(unit_path(FAILURE_SERVICE), render("backup/etcd-backup-failed.service.j2", _Service(options))),
    ]
    if wanted.schedule is None:
        return [*_retire(TIMER), *files]
    files.insert(0, unit_file(TIMER, render_file("backup/etcd-backup.timer.j2", schedule=wanted.schedule)))
    return [*files, Unit(TIMER, tuple(file.path for file in files))]


def _recorder(ctx: HostContext, wanted: Backup) -> list[Step]:
    """Run the service that records etcd's changes, if backups are continuous."""
    if not wanted.continuous:
        return _remove_recorder()
    service = Service(
        description="Record etcd's changes for continuous backups",
        documentation="https://etcd.io/docs/v3.6/learning/api/#watch-api",
        command=(str(SCRIPT), "record-changes"),
        limit_nofile=4096,
        after=(ETCD_UNIT, *mount_units(wanted)),
        restart_seconds=5,
        stop_seconds=10,
        options=_sandbox(ctx, wanted),
    )
    steps = service.steps(RECORDER, JOB.config, unit_path(SERVICE), unit_path(FAILURE_SERVICE))
    if settings_of(ctx.cluster.settings.addons, "monitoring") is None:
        return steps
    metrics = quote(wanted.metrics)  # the sandbox makes it writable only if it exists at the start
    return [
        Command(f"create {metrics}", sh(t"(umask 022; mkdir -p {metrics})"), unless=sh(t"[ -d {metrics} ]")),
        *steps,
    ]


def _retire(*units: str) -> list[Step]:
    return [RetiredUnit(unit_path(name)) for name in units]


def _remove_recorder() -> list[Step]:
    """Remove the recorder, and its state and metrics, which would report a lag forever. Recorded changes stay."""
    state = RECORDER_STATE
    script = sh(t"{remove_metrics(SCRIPT, job.RECORDER_METRICS)}\n{delete_replaceable(DIRECTORY / job.QUEUES, state)}")
    return [*_retire(RECORDER), Command("remove the recorder's state", script, unless=sh(t"[ ! -e {state} ]"))]


def _remove_script() -> Step:
    """Remove the backup script and its metrics, which would report overdue backups forever. The backups stay."""
    return Command(
        "remove the backup script",
        sh(t"{remove_metrics(SCRIPT, job.RUN_METRICS)}\nrm -f {SCRIPT}"),
        unless=sh(t"[ ! -e {SCRIPT} ]"),
    )
