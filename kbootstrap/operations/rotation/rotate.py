"""The stages of a rotation: trust the new keys, switch to them, and drop the old ones.

Each stage is first recorded on the control-plane hosts, and then applied like `up`. All can be repeated.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime

from kbootstrap.components.control_plane.pki import SECRET_MODE
from kbootstrap.components.etcd.snapshot import DIRECTORY, snapshot_script
from kbootstrap.engine.plan import Plan
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.errors import Advice, CheckFailed, Command, KbootstrapError, PreflightFailed
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.installed.baseline import drop_from_baseline
from kbootstrap.grouping import named
from kbootstrap.hosts.backup_program import RUN_SECONDS
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.backup.operations import take_backups
from kbootstrap.operations.backup.signing_key import replace_key
from kbootstrap.operations.certificates.unlisted import membership_facts, unlisted_hosts
from kbootstrap.operations.etcd_maintenance import Maintenance, maintenance_stage
from kbootstrap.operations.rotation import dependents
from kbootstrap.operations.rotation.api import RotationHosts
from kbootstrap.operations.rotation.planning import PlannedRotation, plan_rotation, read_pki, rotation_playbook
from kbootstrap.operations.rotation.reencryption import reencrypt, refresh_kms_values
from kbootstrap.operations.runner.converge import PlaybookRequest, converge_now
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki import paths
from kbootstrap.pki.encryption import SECRETS, secretbox
from kbootstrap.pki.kms import former_plugins, without_plugins
from kbootstrap.pki.replacement import ALL, next_stage, retire_encryption
from kbootstrap.pki.rotation import with_new_key
from kbootstrap.pki.rotation_record import PAIRS, Key, RotationRecord, Stage
from kbootstrap.records.maintenance import maintenance_error
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import joined, sh
from kbootstrap.steps.step import REPLACED, write_file
from kbootstrap.transport.parallel import on_all
from kbootstrap.waiting import poll_until_empty

TOKEN_SECONDS = 150
"""Timeout for restarted kubelets to mount new tokens. They sync each pod at least every 90 s."""
POLL_SECONDS = 3
RELOAD_SECONDS = 65
"""The official clients read a token file again after at most a minute."""

_SEALING = Playbook(name="seal", phases=(Phase(phase="seal", hosts="etcd", components=("backup",)),))
_REVISION = "rotation-revision"
"""The key in the run's memory for the revision of the rotation record that the run began with."""


@dataclass(frozen=True, slots=True)
class Rotate:
    """Replaces the keys `name`. With `pause`, it stops before the old ones are dropped."""

    name: str
    pause: bool = False
    force: bool = False
    """Whether to go on although pods, token Secrets or nodes outside the inventory still depend on an old key."""
    backup: bool = True

    @property
    def request(self) -> Request:
        return Request(Kind.ROTATE, f"rotate {self.name}", target=self.name)

    def needs(self, cluster: Cluster) -> Needs:
        return Needs()

    def propose(self, run: Run) -> Proposal[Rotation]:
        hosts = RotationHosts(run.cluster, run.connections)
        pki = read_pki(hosts)
        has_ended = not pki.rotation.in_progress and pki.rotation.revision > int(run.memory.get(_REVISION, -1))
        is_closing = has_ended and run.resumed is not None
        if is_closing:
            rotation = Rotation(self, hosts, None, pki.rotation)
        else:
            self._require_same_rotation(pki.rotation, run.previous.target if run.previous and not has_ended else "")
            self._require_all_hosts(run)
            run = run.remembering(_REVISION, str(pki.rotation.revision))
            planned = plan_rotation(run, hosts, pki, self.name)
            rotation = Rotation(self, hosts, planned, planned.record, planned.clients)
        stage, is_new = rotation.record.stage, not (is_closing or pki.rotation.in_progress)
        seals = run.cluster.settings.backup.on and any(not host.is_control_plane for host in run.cluster.etcd_members)
        signs = run.cluster.settings.backup.on and self.name == ALL and not self.pause
        steps = (
            ("backup", "back up the cluster", rotation.back_up_before, self.backup and is_new),
            ("trust", "trust the old and the new keys", rotation.trust, stage == Stage.TRUST),
            ("switch", "switch to the new keys", rotation.switch, stage in (Stage.TRUST, Stage.SWITCH)),
            ("drop", "drop the old keys", rotation.drop, not (self.pause or is_closing)),
            ("signing-key", "sign backups with a new key", replace_key, signs),
            ("seal", "update the keys of the backups", _seal_keys, signs or (seals and not self.pause)),
            ("final-backup", "back up the new keys", rotation.back_up_after, self.backup and not self.pause),
        )
        return Proposal(
            run,
            [action(name, title, work, reported=False) for name, title, work, is_due in steps if is_due],
            Prompt.NONE if is_closing else Prompt.CLUSTER_NAME,
            summary=rotation,
            health=run.cluster,
            then=self._without_pause if self.pause and not is_closing else (),
        )

    @property
    def _without_pause(self) -> Command:
        return ("rotate", self.name, *(() if self.backup else ("--no-backup",)))

    def _require_same_rotation(self, record: RotationRecord, requested: str) -> None:
        """Raise PreflightFailed unless this run can continue what is in progress, or was only `requested` so far."""
        unfinished = record.name if record.in_progress else requested
        if unfinished not in ("", self.name):
            abandon = "" if record.in_progress else Advice("; {} gives it up", "resume --abandon")
            raise PreflightFailed(
                f"`rotate {unfinished}` has not finished",
                hint=Advice("{} continues it", "resume") + abandon,
                code="operation-unfinished",
            )
        if self.pause and record.stage == Stage.DROP:
            raise PreflightFailed(
                "it is too late to pause: the old keys are being dropped",
                hint=Advice("{} finishes the rotation", self._without_pause),
                code="operation-one-way",
            )

    def _require_all_hosts(self, run: Run) -> None:
        """Raise PreflightFailed if a host of the cluster would keep the old keys."""
        if run.maintenance:
            raise maintenance_error([*run.maintenance.values()])
        facts = gather_facts_over(run.cluster, run.connections, membership_facts).seen
        if not self.force and (problems := unlisted_hosts(run.cluster, facts)):
            raise PreflightFailed(
                "the rotation would cut off hosts that the inventory lacks",
                problems,
                hint="for nodes that kbootstrap does not manage, --ignore-dependents goes on",
            )


@dataclass(slots=True)
class Rotation:
    """The work of a rotation's stages, and how far it has come."""

    options: Rotate
    hosts: RotationHosts
    planned: PlannedRotation | None
    """None if a resumed rotation has replaced its keys already."""
    record: RotationRecord
    clients: tuple[str, ...] = ()
    """What loses access, or has lost it."""
    final_backup: str = ""

    def back_up_before(self, run: Run) -> None:
        try:
            run.emit(Note(f"the state before the rotation is in {back_up(self.hosts, 'before-rotation', run.emit)}"))
        except KbootstrapError as error:
            text = "no key was changed; repair the backups and run {}, or rotate without one: {}"
            error.hint = Advice(text, "resume", (*run.request.arguments, "--no-backup"))
            raise

    def trust(self, run: Run) -> Plan:
        """Make all hosts trust the new keys. Raises CheckFailed if pods are not ready for the switch."""
        done = self._apply(run, "stage 1 of 3: trusting the old and the new keys")
        if self.record.trusted is None:
            self.record = self.record.changed(trusted=datetime.now(UTC).replace(microsecond=0))
            _store(self.hosts, self.record)
        pods, ca = dependents.stranded_pods(self.hosts, self.record), self.record.pairs.get(Key.CA)
        if pods and not self.options.force:
            namespaces = " ".join(dict.fromkeys(name.partition("/")[0] for name in pods))
            raise CheckFailed(
                "the rotation waits for pods that lose the API at the switch if they read its CA only at startup",
                output="\n".join(pods),
                hint=f"restart them (`for n in {namespaces}; do kubectl rollout restart deploy,ds,sts -n $n; done`)"
                + Advice(" and run {} when they are replaced; {} switches anyway", "resume", _forced(run)),
            )
        if (ca and ca.expired) or any(name.startswith("kube-system/coredns-") for name in pods):
            dependents.restart_dns(self.hosts)  # it would stay Ready without the API, and learn of no new Service
        if self.record.encryption_secret and self.options.backup and self.hosts.cluster.settings.backup.continuous:
            back_up(self.hosts, "before-rotation", run.emit)  # changes are replayed with the keys of the last snapshot
        self.record = next_stage(self.record)
        return done

    def switch(self, run: Run) -> Plan:
        done = self._apply(run, "stage 2 of 3: switching to the new keys")
        self._wait_for_new_tokens(run, lambda: dependents.old_token_pods(self.hosts, self.record), "pods")
        _reencrypt(self.hosts, self.record, run.emit)
        self.clients = tuple(dependents.clients(self.hosts, self.record))
        return done

    def drop(self, run: Run) -> Plan:
        record = self.record
        if record.stage == Stage.DROP:  # again, as a restore may have come between
            _reencrypt(self.hosts, record, run.emit)
        elif Key.SERVICE_ACCOUNT in record.pairs:
            with reported_phase(run.emit, "token-reload"):
                time.sleep(RELOAD_SECONDS)
            dependents.renew_token_secrets(self.hosts, record)  # last: the API accepts only a Secret's current token
            self._wait_for_new_tokens(run, lambda: dependents.old_token_secrets(self.hosts, record), "Secrets")
        if record.encryption_secret:
            record = retire_encryption(record, read_pki(self.hosts).encryption, datetime.now(UTC))
        self.record = next_stage(record) if record.stage == Stage.SWITCH else record
        done = self._apply(run, "stage 3 of 3: dropping the old keys")
        if record.encryption_secret:
            _purge_history(run)
        delete_old_keys(self.hosts, self.record)
        self.record = next_stage(self.record)
        _store(self.hosts, self.record)
        return done

    def back_up_after(self, run: Run) -> None:
        try:
            self.final_backup = back_up(self.hosts, "after-rotation", run.emit)
        except KbootstrapError as error:
            error.hint = Advice("the keys are replaced, but no backup has them yet: repair that, then {}", "resume")
            raise

    def _apply(self, run: Run, description: str) -> Plan:
        """Record the stage on the control-plane hosts, and bring all hosts to it."""
        run.emit(Note(description))
        _store(self.hosts, self.record)
        return converge_now(run, PlaybookRequest(rotation_playbook(self.record, force=self.options.force)))

    def _wait_for_new_tokens(self, run: Run, find_old: Callable[[], list[str]], kind: str) -> None:
        """Wait until `find_old` names no object with a token from the old key. Raises CheckFailed unless forced."""
        if Key.SERVICE_ACCOUNT not in self.record.pairs:
            return
        seconds = TOKEN_SECONDS * run.cluster.settings.timeouts.scale
        with reported_phase(run.emit, "tokens"):
            remaining = poll_until_empty(find_old, seconds, POLL_SECONDS)
            if remaining and not self.options.force:
                raise CheckFailed(
                    f"the old service account key is kept, because these {kind} still have its tokens",
                    output="\n".join(remaining),
                    hint=Advice("recreate them and run {}; {} goes on anyway", "resume", _forced(run)),
                )


def _seal_keys(run: Run) -> Plan:
    """Give dedicated etcd hosts the record of the finished rotation, so that their backups do not resume it.

    This also records a new signing key in the inventory.
    """
    return converge_now(run, PlaybookRequest(_SEALING))


def _forced(run: Run) -> Command:
    return (*run.request.arguments, "--ignore-dependents")


def _store(hosts: RotationHosts, record: RotationRecord) -> None:
    """Write the record and its stage's EncryptionConfiguration to all control-plane hosts.

    If this is interrupted, the next run finds the record on some hosts, and merges the encryption keys of all.
    """
    files = {paths.ROTATION: record.content}
    if record.encryption_secret:
        config = with_new_key(read_pki(hosts).encryption, secretbox(record.encryption_secret), record.stage)
        if record.stage == Stage.DROP:
            config = without_plugins(config, former_plugins(config, hosts.cluster.settings.kube_apiserver.kms))
        files[paths.ENCRYPTION_CONFIG] = config.content
    writes = (write_file(path, content, SECRET_MODE, "root", "root") for path, content in files.items())
    script = joined(
        (sh(t"({drop_from_baseline(files)})"), sh(t"set -eu"), *writes, sh(t"sync {paths.PKI} {paths.KUBERNETES}"))
    )
    holders = {host.name: hosts.connections[host.name] for host in hosts.cluster.control_planes}
    on_all(holders, lambda _name, host: host.run_script(script).require("the rotation's state cannot be written"))


def _reencrypt(hosts: RotationHosts, record: RotationRecord, emit: Sink) -> None:
    """Rewrite what the old encryption keys encrypted."""
    if not record.encryption_secret:
        return
    with reported_phase(emit, "re-encrypt"):
        config = read_pki(hosts).encryption
        refused = refresh_kms_values(hosts, config)
        former = former_plugins(config, hosts.cluster.settings.kube_apiserver.kms)
        count = reencrypt(hosts, config, secretbox(record.encryption_secret), former)
    writer = config.providers(SECRETS)[0]
    emit(Note(f"objects {f'moved to {writer}' if writer.kms else 'rewritten with the new encryption key'}: {count}"))
    if refused:
        text = f"keep the earlier versions of the KMS key: the API refused to rewrite {named(refused)}"
        emit(Note(text, level="warning"))


def _purge_history(run: Run) -> None:
    """Remove the values that the old key encrypted from etcd's history and from the free pages of its databases."""
    wanted = Maintenance(compact=True, defrag=True)
    try:
        stage = maintenance_stage(run, wanted)
        stage.apply(run, stage.plan)
    except PreflightFailed as error:
        reasons = "; ".join(problem.message for problem in error.problems)
        text = f"etcd's files keep values that the old key can read, until `kbootstrap {wanted.command}`: {reasons}"
        run.emit(Note(text, level="warning"))


def back_up(hosts: RotationHosts, name: str, emit: Sink) -> str:
    """Take a backup, or a local snapshot with this name if the inventory has no backups. Return where it is."""
    if hosts.cluster.settings.backup.on:
        return f"backup {', '.join(take_backups(hosts.cluster, (), emit).values())}"
    for member in hosts.cluster.etcd_members:
        with reported_phase(emit, "backup", member.name):
            script = sh(t"set -eu\n{snapshot_script(name)}")
            hosts.connections[member.name].run_script(script, timeout=RUN_SECONDS).require("the snapshot failed")
    return f"{DIRECTORY}/{name}-* on the etcd hosts"


def delete_old_keys(hosts: RotationHosts, record: RotationRecord) -> None:
    """Delete the earlier versions of the rotated keys on the control-plane hosts. Raises CommandFailed.

    Those of the rotation's record go too: each has the keys that were new at its time.

    A CA from the user's own PKI stays valid outside the cluster, and restoring an earlier backup revives any old key.
    """
    if not record.pairs:
        return
    files = (*(PAIRS[key][1] for key in record.pairs), paths.ROTATION)
    copies = joined((sh(t"{file.parent / REPLACED / file.name}.*") for file in files), " ")
    holders = {host.name: hosts.connections[host.name] for host in hosts.cluster.control_planes}
    on_all(holders, lambda _name, host: host.run(sh(t"rm -f {copies}")).require("the old keys cannot be deleted"))
