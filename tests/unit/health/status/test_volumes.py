"""`status` lists the claims without a backup, and notices a daily volume backup that is overdue."""

import json
from dataclasses import replace
from datetime import timedelta

from kbootstrap.cli.commands import status as command
from kbootstrap.facts.installed.volume_backups import LastVolumeRun, VolumeResult, VolumeRun
from kbootstrap.facts.kubernetes.volumes import ClaimsToBackUp
from kbootstrap.health.rules.backups import claims_without_backup, diagnose_volume_backups, live_copies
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
    at = found.seen_at - timedelta(days_ago)
    run = VolumeRun(at, "", (VolumeResult("saved", "shop", "saved", "", f"{at:%Y-%m-%dT%H:%M:%SZ}"),))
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


def test_the_age_of_the_volumes_backups_is_known_and_shown() -> None:
    found = backed_up(3)
    assert found.backups.volume_backup_age("saved").days == 3
    assert found.backups.volume_backup_age("new") is None
    assert VolumeResult("saved", "shop", "saved", "", "\0\0").saved_at is None
    assert "a restore of volumes loses up to 3 d of their writes" in "\n".join(command._backups(found))


def test_runs_without_volumes_are_not_shown_as_a_success() -> None:
    found = status()
    empty = Overview(found.seen_at, (), {}, {}, None, volumes={"w1": VolumeRun(found.seen_at, "", ())})
    assert "volumes" not in "\n".join(command._backups(replace(found, backups=empty)))


def test_live_copies_are_weak_points_and_include_those_of_earlier_releases() -> None:
    result = {"name": "v", "namespace": "shop", "error": "", "last_good": "then"}
    results = [
        result | {"claim": "old"},
        result | {"claim": "large", "live": "it is too large"},
        result | {"claim": "whole", "live": ""},
        result | {"claim": "none", "last_good": ""},
    ]
    run = LastVolumeRun().value(json.dumps({"at": "2026-01-01T00:00:00Z", "error": "", "volumes": results}).encode())
    old, large = live_copies(replace(backed_up(0).backups, volumes={"w1": run}))
    assert ("shop/old is a live copy" in old.message, old.commands) == (True, (("up",), ("backup", "run")))
    assert large.message.endswith("shop/large is a live copy, in which a database may be corrupt: it is too large")
    assert "hook" in large.hint
