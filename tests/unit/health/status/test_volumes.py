"""`status` lists the claims without a backup, and notices a daily volume backup that is overdue."""

from dataclasses import replace
from datetime import timedelta

from kbootstrap.facts.installed.volume_backups import VolumeResult, VolumeRun
from kbootstrap.facts.kubernetes.volumes import ClaimsToBackUp
from kbootstrap.health.rules.backups import claims_without_backup, diagnose_volume_backups
from kbootstrap.health.status.backups import Overview
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.backup import Backup
from tests.support.status.basic import CLUSTER, amended, status

SETTINGS = CLUSTER.settings.model_copy(update={"backup": Backup.model_construct(volumes=True, continuous=True)})


def claim(name: str, provisioner: str = "rancher.io/local-path", backup: str = "") -> dict[str, object]:
    annotations = {"volume.kubernetes.io/storage-provisioner": provisioner, "kbootstrap.io/backup": backup}
    return {"metadata": {"namespace": "shop", "name": name, "annotations": annotations}, "spec": {"volumeName": name}}


def backed_up(days_ago: int) -> Status:
    found = status()
    run = VolumeRun(found.seen_at - timedelta(days_ago), "", (VolumeResult("saved", "shop", "saved", "", "then"),))
    return replace(found, backups=Overview(found.seen_at, (), {}, {}, None, volumes={"w1": run}))


def test_claims_without_a_backup_are_only_weak_points() -> None:
    items = [claim("saved"), claim("new"), claim("ceph", "rbd"), claim("cache", backup="false")]
    claims = ClaimsToBackUp().from_items([*items, claim("pending") | {"spec": {}}])
    found = amended(backed_up(0), objects={"claims": claims})
    new, other = claims_without_backup(found, SETTINGS)
    assert (new.message, new.commands) == ("no backup is known of shop/new", (("backup", "run"),))
    assert (other.message, other.commands) == ("no backup is known of shop/ceph", ())
    assert [*diagnose_volume_backups(found, SETTINGS)] == []


def test_the_default_schedule_can_be_overdue() -> None:
    assert [one.code for one in diagnose_volume_backups(backed_up(4), SETTINGS)] == ["volume-backup-overdue"]
