"""The backups that an inventory implies."""

from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.events import ignore
from kbootstrap.model.load import load_document
from kbootstrap.model.sections.backup import Backup
from kbootstrap.model.yaml.document import parse_document

START = """\
apiVersion: kbootstrap/v1
cluster: {name: demo, kubernetes: 1.36.4}
hosts: {solo: {address: 198.18.0.11, roles: [control-plane, worker]}}
"""
RECIPIENTS = f"recipients: [age1{'q' * 58}]"
REMOTE, LOCAL = "vault: {type: s3, path: bucket}", "disk: {type: local, path: /mnt/backups}"


def section(keys: str, addons: str = "local-path: {}") -> Backup:
    document = parse_document(f"{START}addons: {{{addons}}}\nbackup: {{{keys}}}\n", Path("inventory.yml"))
    return load_document(document, environ={}, known=None, local=False, emit=ignore, files=False).settings.backup


@pytest.mark.parametrize(
    ("keys", "schedule", "has_snapshots"),
    [
        ("", None, True),
        (RECIPIENTS, "daily", False),
        (f"{RECIPIENTS}, schedule: hourly", "hourly", False),
        (f"{RECIPIENTS}, continuous: true", None, False),
    ],
)
def test_the_default_schedule(keys: str, schedule: str | None, has_snapshots: bool) -> None:
    assert (section(keys).schedule, section(keys).has_snapshots) == (schedule, has_snapshots)


@pytest.mark.parametrize("no", ["off", "'off'", "Off", "false", "no", "null"])
@pytest.mark.parametrize("keys", ["", f"{RECIPIENTS},"])
def test_the_schedule_can_be_declined(keys: str, no: str) -> None:
    """`null` is what `backup schedule off` wrote in earlier releases."""
    declined = section(f"{keys} schedule: {no}")
    assert (declined.schedule, declined.has_snapshots) == (None, False)


def test_only_false_is_a_schedule_among_the_booleans() -> None:
    assert Backup.model_validate({"schedule": False}).schedule is None
    with pytest.raises(InvalidInput):
        section(f"{RECIPIENTS}, schedule: true")


@pytest.mark.parametrize(
    ("targets", "keys", "used"),
    [
        (REMOTE, "", ["vault"]),
        (f"{REMOTE}, {LOCAL}", "", ["vault"]),
        (f"{REMOTE}, {LOCAL}", "volumes: true", ["vault", "disk"]),
        (LOCAL, "", None),
        (REMOTE, "volumes: false", None),
        (REMOTE, "volumes: off", None),
    ],
)
def test_a_remote_target_implies_volumes(targets: str, keys: str, used: list[str] | None) -> None:
    backup = section(f"{RECIPIENTS}, targets: {{{targets}}}, {keys}")
    assert ([*backup.for_volumes().targets] if backup.volumes else None) == used


def test_no_volumes_are_implied_without_the_add_on() -> None:
    assert not section(f"{RECIPIENTS}, targets: {{{REMOTE}}}", addons="").volumes
