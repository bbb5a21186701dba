"""The runbook has the cluster's own values, and no secret."""

from dataclasses import replace
from pathlib import Path

from kbootstrap.model.sections.backup import Backup
from kbootstrap.operations.restore.runbook import runbook
from tests.support.preflight_facts import cluster

RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"


def test_runbook_lists_hosts_targets_and_keys(tmp_path: Path) -> None:
    secret = tmp_path / "s3"
    secret.write_text("very secret")
    target = {"type": "s3", "path": "bucket/kb", "secrets": {"secret_access_key": {"file": str(secret)}}}
    backup = Backup.model_validate({"recipients": [RECIPIENT], "targets": {"offsite": target}})
    plain = cluster()
    text = runbook(replace(plain, settings=plain.settings.model_copy(update={"backup": backup})), Path("/srv/demo.yml"))
    for word in ("198.18.0.100:6443", "| cp3 | 198.18.0.13 |", RECIPIENT, "`bucket/kb/demo`", "--from offsite"):
        assert word in text
    peers = ",".join(f"cp{number}=https://198.18.0.1{number}:2380" for number in (1, 2, 3))
    assert text.count(f"--initial-cluster={peers} ") == 3
    assert "1 of 3 etcd members lost" in text
    assert "2 or more of 3 etcd members permanently lost" in text
    assert "kbootstrap recover -i /srv/demo.yml --without HOST" in text
    assert "kbootstrap restore -i /srv/demo.yml --namespace NAME" in text
    assert str(secret) in text
    assert "very secret" not in text


def test_runbook_warns_if_backups_are_not_configured() -> None:
    text = runbook(cluster(), Path("/srv/demo.yml"))
    assert "there are no backups" in text
    assert "backups are stored only on the cluster's own hosts" in text
