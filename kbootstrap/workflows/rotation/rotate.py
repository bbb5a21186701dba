"""The stages of a rotation: trust the new keys, switch to them, and drop the old ones.

Each stage is first recorded on the control-plane hosts, and then applied like `up`. All can be repeated.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

from kbootstrap.components.control_plane.pki import SECRET_MODE
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import CheckFailed, KbootstrapError, PreflightFailed
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.baseline import drop_from_baseline
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths
from kbootstrap.pki.encryption import secretbox
from kbootstrap.pki.replacement import next_stage, retire_encryption
from kbootstrap.pki.rotation import with_new_key
from kbootstrap.pki.rotation_record import Key, RotationRecord, Stage
from kbootstrap.steps.step import write_file
from kbootstrap.workflows.converge.apply import Run, execute_plan, journaled_run
from kbootstrap.workflows.converge.converge import PlaybookRequest, check_and_plan
from kbootstrap.workflows.converge.dry_run import start_run
from kbootstrap.workflows.etcd_maintenance import Maintenance, run_maintenance
from kbootstrap.workflows.hosts.access import connect_reachable, require_all
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.hosts.phases import reported_phase
from kbootstrap.workflows.rotation import dependents
from kbootstrap.workflows.rotation.api import Hosts
from kbootstrap.workflows.rotation.backups import back_up
from kbootstrap.workflows.rotation.planning import PlannedRotation, plan_rotation, read_pki, rotation_playbook
from kbootstrap.workflows.rotation.reencryption import reencrypt

TOKEN_SECONDS = 150
"""Timeout for restarted kubelets to mount new tokens. They sync each pod at least every 90 s."""
POLL_SECONDS = 3
RELOAD_SECONDS = 65
"""The official clients read a token file again after at most a minute."""


@dataclass(frozen=True, slots=True)
class RotationOptions:
    """The keys to rotate, whether to stop before dropping the old ones, and the precautions to skip."""

    name: str
    pause: bool = False
    force: bool = False
    """Whether to go on although pods or token Secrets still depend on an old key."""
    backup: bool = True


@dataclass(frozen=True, slots=True)
class PreparedRotation:
    """A planned rotation with its connected hosts, which are locked unless it is a dry run."""

    hosts: Hosts
    options: RotationOptions
    planned: PlannedRotation
    run: Run


@dataclass(frozen=True, slots=True)
class RotationResult:
    """The stage that a rotation reached, the backup taken at its end, and what loses access or has lost it."""

    stage: Stage
    clients: tuple[str, ...]
    backup: str = ""


@contextmanager
def prepare_rotation(
    cluster: Cluster, options: RotationOptions, emit: Sink, *, dry_run: bool
) -> Iterator[PreparedRotation]:
    """Connect to all hosts, lock them and plan. Raises Unreachable, Locked, PreflightFailed and InvalidInput."""
    owner = new_owner(f"rotate {options.name}")
    with connect_reachable(cluster) as (connections, failures):
        require_all(failures, "a rotation needs every host: bring it back, or `kbootstrap node remove HOST --gone`")
        with start_run(cluster, connections, owner, emit, dry_run=dry_run) as run:
            hosts = Hosts(cluster, connections)
            planned = plan_rotation(hosts, options.name, run.emit)
            if options.pause and planned.record.stage == Stage.DROP:
                raise PreflightFailed("it is too late to pause: the old keys are being dropped", hint="omit --pause")
            yield PreparedRotation(hosts, options, planned, run)


def rotate(ready: PreparedRotation) -> RotationResult:
    """Run the remaining stages. After an error, the cluster keeps serving, and the same command resumes."""
    with journaled_run(ready.hosts.connections, ready.planned, ready.run):
        return _run_stages(ready)


def _run_stages(ready: PreparedRotation) -> RotationResult:
    hosts, options, record, emit = ready.hosts, ready.options, ready.planned.record, ready.run.emit
    if options.backup and not ready.planned.resumed:
        try:
            emit(Note(f"the state before the rotation is in {back_up(hosts, 'before-rotation', emit)}"))
        except KbootstrapError as error:
            error.hint = "no key was changed; repair the backups, or rotate without one by --no-backup"
            raise
    if record.stage == Stage.TRUST:
        record = _trust(ready, record)
    if record.stage == Stage.SWITCH:
        _apply(ready, record, "stage 2 of 3: switching to the new keys")
        _wait_for_new_tokens(ready, record, dependents.old_token_pods, "pods")
    _reencrypt(ready, record)
    clients = tuple(dependents.clients(hosts, record)) if record.stage == Stage.SWITCH else ready.planned.clients
    if options.pause:
        return RotationResult(record.stage, clients)
    if record.stage == Stage.SWITCH and Key.SERVICE_ACCOUNT in record.pairs:
        with reported_phase(emit, "token-reload"):
            time.sleep(RELOAD_SECONDS)
        dependents.renew_token_secrets(hosts, record)  # last: the API accepts only a Secret's current token
        _wait_for_new_tokens(ready, record, dependents.old_token_secrets, "Secrets")
    if record.encryption_secret:
        record = retire_encryption(record, read_pki(hosts).encryption, datetime.now(UTC))
    record = next_stage(record) if record.stage == Stage.SWITCH else record
    _apply(ready, record, "stage 3 of 3: dropping the old keys")
    if record.encryption_secret:
        _purge_history(ready)
    _store(hosts, next_stage(record))
    return RotationResult(Stage.DONE, clients, _final_backup(hosts, emit) if options.backup else "")


def _trust(ready: PreparedRotation, record: RotationRecord) -> RotationRecord:
    """Make all hosts trust the new keys. Return the next stage's record, or raise CheckFailed if pods are not ready."""
    hosts = ready.hosts
    _apply(ready, record, "stage 1 of 3: trusting the old and the new keys")
    if record.trusted is None:
        record = record.changed(trusted=datetime.now(UTC).replace(microsecond=0))
        _store(hosts, record)
    if not ready.options.force and (pods := dependents.stranded_pods(hosts, record)):
        namespaces = " ".join(dict.fromkeys(name.partition("/")[0] for name in pods))
        raise CheckFailed(
            "the rotation waits for pods that lose the API at the switch if they read its CA only at startup",
            output="\n".join(pods),
            hint=f"restart them (`for n in {namespaces}; do kubectl rollout restart deploy,ds,sts -n $n; done`) and run"
            f" `kbootstrap rotate {record.name}` again when they are replaced; --force switches anyway",
        )
    if record.encryption_secret and ready.options.backup and hosts.cluster.settings.backup.continuous:
        back_up(hosts, "before-rotation", ready.run.emit)  # changes are replayed with the keys of the last snapshot
    return next_stage(record)


def _apply(ready: PreparedRotation, record: RotationRecord, description: str) -> None:
    """Record a stage on the control-plane hosts, and bring all hosts to it."""
    hosts, run = ready.hosts, ready.run
    run.emit(Note(description))
    _store(hosts, record)
    plan_ctx = check_and_plan(hosts.cluster, hosts.connections, PlaybookRequest(rotation_playbook()), run.emit)
    execute_plan(hosts.cluster, hosts.connections, plan_ctx, run)


def _store(hosts: Hosts, record: RotationRecord) -> None:
    """Write the record and its stage's EncryptionConfiguration to all control-plane hosts.

    If this is interrupted, the next run finds the record on some hosts, and merges the encryption keys of all.
    """
    files = {paths.ROTATION: record.content}
    if record.encryption_secret:
        config = with_new_key(read_pki(hosts).encryption, secretbox(record.encryption_secret), record.stage)
        files[paths.ENCRYPTION_CONFIG] = config.content
    writes = (write_file(path, content, SECRET_MODE, "root", "root") for path, content in files.items())
    script = "\n".join((f"({drop_from_baseline(files)})", "set -eu", *writes, f"sync {paths.PKI} {paths.KUBERNETES}"))
    holders = {host.name: hosts.connections[host.name] for host in hosts.cluster.control_planes}
    on_all(holders, lambda _name, host: host.run_script(script).require("the rotation's state cannot be written"))


def _wait_for_new_tokens(
    ready: PreparedRotation, record: RotationRecord, find_old: Callable[[Hosts, RotationRecord], list[str]], kind: str
) -> None:
    """Wait until `find_old` names no object with a token from the old key. Raises CheckFailed unless forced."""
    if Key.SERVICE_ACCOUNT not in record.pairs:
        return
    deadline = time.monotonic() + TOKEN_SECONDS * ready.hosts.cluster.settings.timeouts.scale
    with reported_phase(ready.run.emit, "tokens"):
        while (remaining := find_old(ready.hosts, record)) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
        if remaining and not ready.options.force:
            raise CheckFailed(
                f"the old service account key is kept, because these {kind} still have its tokens",
                output="\n".join(remaining),
                hint=f"recreate them and run `kbootstrap rotate {record.name}` again; --force drops the key anyway",
            )


def _reencrypt(ready: PreparedRotation, record: RotationRecord) -> None:
    """Rewrite what the old encryption keys encrypted. A resumed run repeats it, as a restore may have come between."""
    if record.encryption_secret:
        with reported_phase(ready.run.emit, "re-encrypt"):
            count = reencrypt(ready.hosts, read_pki(ready.hosts).encryption, secretbox(record.encryption_secret))
        ready.run.emit(Note(f"objects rewritten with the new encryption key: {count}"))


def _purge_history(ready: PreparedRotation) -> None:
    """Remove the values that the old key encrypted from etcd's history and from the free pages of its databases."""
    wanted = Maintenance(compact=True, defrag=True)
    try:
        run_maintenance(ready.hosts.cluster, ready.hosts.connections, wanted, ready.run)
    except PreflightFailed as error:
        reasons = "; ".join(problem.message for problem in error.problems)
        text = f"etcd's files keep values that the old key can read, until `kbootstrap {wanted.command}`: {reasons}"
        ready.run.emit(Note(text, level="warning"))


def _final_backup(hosts: Hosts, emit: Sink) -> str:
    try:
        return back_up(hosts, "after-rotation", emit)
    except KbootstrapError as error:
        error.hint = "the keys are replaced, but no backup has them yet: repair that, then `kbootstrap backup run`"
        raise
