"""Diagnose the backups of etcd and of local-path volumes."""

from collections.abc import Iterator
from datetime import timedelta

from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.agent.volumes.config import FORMER_RELEASE, LOCAL_PATH, describe_live_copy
from kbootstrap.components.cluster.volume_backup import SERVICE, TIMER, schedule_of
from kbootstrap.components.etcd import backup
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.installed.volume_backups import LIVE_COPY_ADVICE
from kbootstrap.grouping import grouped, named
from kbootstrap.health.status.backups import OVERDUE, Overview
from kbootstrap.health.status.status import Status
from kbootstrap.model.reference.thresholds import MAX_WAITING_SECONDS
from kbootstrap.model.sections.settings import Settings
from kbootstrap.model.yaml.edit_signers import signers_entry
from kbootstrap.records.signers import signers_to_list


def diagnose_backups(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report backups that have failed, are damaged or are overdue."""
    if status.backups is None:
        return
    for host, last in status.backups.runs.items():
        if not last.ok:
            yield Problem.of(
                host,
                "backup-failed",
                f"its last backup ({last.at}) failed: {last.error}",
                Advice(
                    f"{{}}; on the host: journalctl -u {backup.SERVICE} -t etcd-backup", f"backup run --limit {host}"
                ),
            )
    for stored, location in status.backups.unreplaced_damage:
        what = f"its copy of {stored.id} is damaged: {stored.damaged[location]}"
        yield Problem.of(
            location, "backup-damaged", what, Advice("{} creates a newer one", f"backup run --limit {stored.host}")
        )
    point = status.backups.recovery_point
    if status.backups.overdue and point is not None:
        old = timedelta(seconds=round((status.seen_at - point.created).total_seconds()))
        yield Problem.of(
            "backups",
            "backup-overdue",
            f"overdue: the last valid one is {old} old, and one is due every {status.backups.interval}",
            Advice(f"{{}}; on the etcd hosts: systemctl list-timers {backup.TIMER}", "backup run"),
        )
    scheduled = settings.backup.schedule is not None and not settings.backup.is_default("schedule")
    if scheduled and point is None and not status.hosts.unreachable and not status.backups.runs:
        yield Problem.of(
            "backups", "backup-missing", "the hosts know of none", Advice("{}, or wait for the schedule", "backup run")
        )


def tampered_targets(status: Status) -> Iterator[Problem]:
    """Warn of backups at targets that the hosts have not made, and those that someone else has deleted."""
    if (overview := status.backups) is None:
        return
    forged = [(target, stored.damaged[target], stored.id) for stored in overview.backups for target in stored.forged]
    for (target, fault), copies in grouped(forged, lambda copy: copy[:2]).items():
        names = [name for *_, name in copies]
        hint = Advice(
            "find out who can write there, delete these files, and run {}; for a key of this cluster, or `unsigned`,"
            " add it to `backup.signers`, and run {}",
            "backup run",
            "up",
        )
        what = f"{named(names)} will not be restored from there: {fault}"
        yield Problem.of(target, "backup-forged", what, hint, warning=True)
    for target, lost in overview.vanished.items():
        what = f"it has lost {named(lost)}, which `backup.keep` keeps"
        advice = (
            "check its lifecycle rules, and who can delete there; see `kbootstrap manual backups` for `append_only`"
        )
        yield Problem.of(target, "backup-vanished", what, advice, warning=True)


def unlisted_signer(status: Status, settings: Settings) -> Iterator[Problem]:
    """Warn if the inventory, which may be all that is left after a disaster, lacks the key that signs the backups."""
    key = status.backups.key if status.backups else None
    if key and (signers := signers_to_list(settings.backup.signers, key)):
        what, hint = (
            "it lacks the public key that signs the backups",
            f"write this under `backup`: {signers_entry(signers)}",
        )
        yield Problem.of("inventory", "backup-signer-unlisted", what, hint, warning=True)


def unmounted_targets(status: Status, _: Settings) -> Iterator[Problem]:
    """Report the `local` targets whose file system an etcd host has not mounted."""
    for host, targets in status.backups.unmounted.items() if status.backups else ():
        for target, reason in targets.items():
            what = f"the backup target {target} gets nothing from it: {reason}"
            advice = Advice("mount it, then {}", f"backup run --limit {host}")
            yield Problem.of(host, "backup-target-unmounted", what, advice)


def lagging_recorders(status: Status, _: Settings) -> Iterator[Problem]:
    """Report hosts whose recorded changes lag, or have long had no snapshot to be replayed on."""
    for host, recorder in status.backups.recorders.items() if status.backups else ():
        journal = f"on the host: journalctl -u {backup.RECORDER}"
        for location in [LOCAL] if LOCAL in recorder.lagging else recorder.lagging:
            if location == LOCAL:
                where, presumed = "recorded", "the recorder is stopped or cannot keep up"
            else:
                where, presumed = f"saved to {location}", "the target hangs, or the upload is too slow"
            cause = recorder.errors.get(location, presumed)
            lag = timedelta(seconds=recorder.lag[location])
            yield Problem.of(
                host, "recorder-lagging", f"etcd's changes were last {where} {lag} ago: {cause}", f"fix that; {journal}"
            )
        if recorder.waiting is not None and recorder.waiting > MAX_WAITING_SECONDS:
            yield Problem.of(
                host,
                "recorder-no-snapshot",
                f"its recorded changes have lacked a snapshot for {timedelta(seconds=recorder.waiting)}",
                Advice(f"{{}}; {journal}", f"backup run --limit {host}"),
            )


def diagnose_volume_backups(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report volume backups that have failed or are overdue."""
    if status.backups is None:
        return
    is_daily = schedule_of(settings.backup) != settings.backup.schedule
    interval = timedelta(days=1) if is_daily else status.backups.interval
    for host, run in status.backups.volumes.items():
        at, retry = f"{run.at:%Y-%m-%dT%H:%M:%SZ}", Advice("{}", f"backup run --limit {host}")
        for failure in run.failures:
            what = f"its last volume backup ({at}) failed: {failure}"
            yield Problem.of(
                host,
                "volume-backup-failed",
                what,
                "fix the cause, then " + retry + f"; on the host: journalctl -u {SERVICE}",
            )
        if interval is not None and status.seen_at - run.at > OVERDUE * interval:
            what = f"its volume backup is overdue: the last one ended at {at}, and one is due every {interval}"
            yield Problem.of(
                host, "volume-backup-overdue", what, retry + f"; on the host: systemctl list-timers {TIMER}"
            )


def live_copies(overview: Overview | None) -> Iterator[Problem]:
    """Warn of the claims whose last backup is not of one instant."""
    runs = overview.volumes.values() if overview else ()
    live = (volume for run in runs for volume in run.volumes if volume.live)
    for reason, volumes in grouped(live, lambda volume: volume.live).items():
        claims = ", ".join(f"{volume.namespace}/{volume.claim}" for volume in volumes)
        what = f"the last backup of {claims} is {describe_live_copy(reason)}"
        advice = Advice("{}, then {}", "up", "backup run") if reason == FORMER_RELEASE else LIVE_COPY_ADVICE
        yield Problem.of("claims", "volume-backup-live", what, advice, warning=True)


def claims_without_backup(status: Status, settings: Settings) -> Iterator[Problem]:
    """Warn of the claims for which no node reports a backup."""
    runs = status.backups.volumes.values() if status.backups else ()
    saved = {volume.name for run in runs for volume in run.volumes if volume.last_good or volume.since}
    lacking = (claim for claim in status.objects.claims or () if claim.volume not in saved)
    for is_local_path, claims in grouped(lacking, lambda claim: claim.provisioner == LOCAL_PATH).items():
        advice: str = Advice("{} takes one", "backup run")
        if not is_local_path:
            advice = "kbootstrap backs up only local-path volumes: use the tools of their storage"
        elif not settings.backup.volumes:
            advice = Advice("set `backup.volumes` and a target, then {}", "up")
        what = f"no backup is known of {', '.join(claim.name for claim in claims)}"
        advice += "; the annotation kbootstrap.io/backup=false excludes a claim"
        yield Problem.of("claims", "volume-backup-missing", what, advice, warning=True)
