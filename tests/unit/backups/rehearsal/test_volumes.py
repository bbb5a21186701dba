"""A rehearsal proves a backup only if its volumes come back."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.rehearse import Rehearsal
from kbootstrap.backups.volumes.finding import BackupFinder
from kbootstrap.backups.volumes.rehearsal import claimed_volumes, rehearse_volumes
from kbootstrap.backups.volumes.restore import PROVISIONER
from kbootstrap.errors import CommandFailed
from kbootstrap.events import ignore
from tests.support.golden import contexts

TARGETS = {"offsite": {"type": "alias", "path": "bucket", "options": {"remote": "/nowhere"}}}
ON = {"targets": TARGETS, "volumes": True}


def unreachable(*_):
    raise CommandFailed("backup target offsite: cannot be read")


@pytest.mark.parametrize(
    ("section", "is_ours", "metadata", "read", "state", "code"),
    [
        (ON, True, {}, lambda *_: "", "missing", 9),
        (ON, True, {}, unreachable, "unchecked", 1),
        (ON, False, {}, unreachable, "missing", 9),
        ({}, True, {}, unreachable, "missing", 9),
        ({"volumes": False}, True, {}, unreachable, "excluded", 0),
        (ON, False, {"annotations": {"kbootstrap.io/backup": "false"}}, unreachable, "excluded", 0),
        (ON, True, {"ownerReferences": [{"kind": "Pod"}]}, unreachable, "excluded", 0),
    ],
)
def test_the_exit_code(monkeypatch, section, is_ours, metadata, read, state, code):
    monkeypatch.setattr(BackupFinder, "_read", read)
    monkeypatch.setattr("shutil.which", lambda name: name)
    settings = {"backup": {"recipients": contexts.SECTION["recipients"], **section}}
    volume = {
        "metadata": {"name": "pv", "annotations": dict([PROVISIONER] * is_ours)},
        "spec": {"claimRef": {"namespace": "shop", "name": "data"}, "hostPath": {"path": "/data"}},
    }
    released = {**volume, "metadata": {"name": "released"}}
    claim = {"metadata": {"namespace": "shop", "name": "data", **metadata}, "spec": {"volumeName": "pv"}}
    cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, settings)
    volumes = claimed_volumes([volume, released], [claim])
    [proof] = rehearse_volumes(cluster, volumes, datetime.now(UTC), BackupSelection(Path("key")), ignore)
    assert (proof.state, Rehearsal("", "", "", True, 1, volumes=(proof.as_value(),)).exit_code) == (state, code)
