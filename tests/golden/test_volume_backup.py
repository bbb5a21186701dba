"""Check the volume backup files of a node, also with systemd."""

from pathlib import Path, PurePosixPath

import pytest
from pydantic import ValidationError

from kbootstrap.components.binaries import RESTIC
from kbootstrap.components.cluster import volume_backup
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.model.sections.backup import Backup
from kbootstrap.planning.binaries import binaries_of
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from tests.support.golden import contexts
from tests.support.golden.contexts import SECTION
from tests.support.golden.tools import needs, place, run


def files(host: str = "w1", *, shared: bool = False, **changes: object) -> dict[PurePosixPath, File]:
    settings = {"backup": {**SECTION, "volumes": True, **changes}, "addons": {"local-path": {"shared": shared}}}
    cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, settings)
    steps = volume_backup.volume_backup(contexts.ctx(cluster, host))
    found = {step.path: step for step in steps if isinstance(step, File)}
    assert (RESTIC in binaries_of(cluster, cluster.host(host))) == bool(found)
    return found


def test_workers_get_credentials_only_for_their_own_volumes() -> None:
    assert files(volumes=False) == files(shared=True) == {}
    for found in (files(), files("cp1", shared=True)):
        [secret] = (file for file in found.values() if b"s3cret" in file.content)
        assert (secret.path, secret.mode, secret.secret) == (volume_backup.RCLONE, 0o600, True)


def test_a_volume_account_replaces_the_secrets_of_the_target() -> None:
    target = {
        "type": "s3",
        "path": "bucket",
        "options": {"provider": "Other", "access_key_id": "admin", "session_token": "inline"},
        "secrets": {"secret_access_key": {"file": "/ca.pem"}},
        "volume_account": {
            "options": {"access_key_id": "nodes"},
            "secrets": {"secret_access_key": {"file": "/password"}},
        },
    }
    lines = files(targets={"offsite": target})[volume_backup.RCLONE].content.decode().splitlines()
    assert lines[4:] == ["provider = Other", "access_key_id = nodes", "secret_access_key = s3cret"]


def test_volumes_need_a_target() -> None:
    with pytest.raises(ValidationError, match="only to targets"):
        Backup.model_validate({"recipients": SECTION["recipients"], "volumes": True})


@needs("systemd-analyze")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    for file in files(on_failure=[]).values():
        place(tmp_path, file.path, file.content, file.mode)
    for target in ("network-online", "sysinit", "basic", "shutdown", "timers", "time-set", "time-sync", "slices"):
        place(tmp_path, UNIT_DIRECTORY / f"{target}.target", b"[Unit]\nDescription=there\n")
    units = (volume_backup.TIMER, volume_backup.SERVICE)
    assert run("systemd-analyze", "verify", "--man=no", f"--root={tmp_path}", *units) == ""


def test_continuous_backups_without_a_schedule_back_up_volumes_daily() -> None:
    timer = UNIT_DIRECTORY / volume_backup.TIMER
    assert b"OnCalendar=daily" in files(schedule=None, continuous=True, upload="all")[timer].content
    assert timer not in files(schedule=None, continuous=False)


def test_only_a_change_of_recipients_starts_a_backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volume_backup, "STATE", tmp_path)
    started = []
    for letter in "qqpp":
        backup = {**SECTION, "volumes": True, "recipients": ["age1" + 58 * letter]}
        cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, {"backup": backup, "addons": {"local-path": {}}})
        step = volume_backup.volume_backup(contexts.ctx(cluster, "w1"))[-1]
        assert isinstance(step, Command)
        output = run("sh", "-c", f'systemctl() {{ echo "$@"; }}; {step.unless} || {{ {step.script}; }}')
        started.append(volume_backup.SERVICE in output)
    assert started == [False, False, True, False]
