"""The inventory's `backup` section."""

import os
import shutil
from dataclasses import replace

import pytest

from kbootstrap.model.validation.settings_checks import check_backups
from kbootstrap.planning.artifacts import read_inventory_files
from tests.support.inventories import BASE, KEY, InventoryLoader

TARGET = (
    "{type: s3, path: bucket/a, options: {endpoint: https://s3.example}, secrets: {secret_access_key: {file: key}}}"
)


def section(**keys: str) -> str:
    return BASE + "backup:\n" + "".join(f"  {key}: {value}\n" for key, value in keys.items())


def test_typical_section(loader: InventoryLoader) -> None:
    (loader.directory / "key").write_text("secret\n")
    (loader.directory / "key").chmod(0o600)
    text = section(schedule="'*-*-* 00/6:00:00'", recipients=f"[{KEY}]", targets=f"{{offsite: {TARGET}}}")
    cluster = loader.load(text)
    backup = cluster.settings.backup
    assert backup.on
    assert backup.targets["offsite"].secrets["secret_access_key"].file == loader.directory / "key"
    assert backup.keep.periods == {"last": 3, "hourly": 0, "daily": 7, "weekly": 4, "monthly": 6}
    assert (backup.keep.changes_hours, backup.keep.changes_gib, backup.keep.protected_days) == (48, 8, 14)
    assert cluster.inventory == text


def test_host_keys_of_an_sftp_server(loader: InventoryLoader) -> None:
    text = section(recipients=f"[{KEY}]", targets="{vault: {type: sftp, path: /srv, known_hosts: vault.keys}}")
    assert "vault.keys cannot be read: No such file" in loader.problem(text).message
    keys = loader.directory / "vault.keys"
    keys.write_text("vault ssh-ed25519 AAAA\n")
    cluster = loader.load(text)
    assert cluster.settings.backup.targets["vault"].known_hosts == keys
    assert read_inventory_files(cluster)[keys] == b"vault ssh-ed25519 AAAA\n"


def test_defaults(loader: InventoryLoader) -> None:
    assert not loader.load(BASE).settings.backup.on


@pytest.mark.parametrize(
    ("keys", "why"),
    [
        ({"schedule": "hourly"}, "need at least one recipient"),
        ({"targets": "{a: {type: local, path: /srv}}"}, "need at least one recipient"),
        ({"recipients": "[AGE-SECRET-KEY-1QQ]"}, "this is a private key"),
        ({"recipients": "[age1short]"}, "not an age public key"),
        ({"recipients": f"[{KEY}, {KEY}]"}, "is listed twice"),
        ({"recipients": f"[{KEY}]", "schedule": "'hourly; rm -rf /'"}, "not a calendar event"),
        ({"recipients": f"[{KEY}]", "targets": "{local: {type: local, path: /srv}}"}, "is not a valid target name"),
        ({"recipients": f"[{KEY}]", "targets": "{a: {type: local, path: /srv/../etc}}"}, "is not a valid path"),
        (
            {"recipients": f"[{KEY}]", "targets": "{a: {type: s3, path: b, options: {'a]b': c}}}"},
            "not an rclone option",
        ),
        ({"recipients": f"[{KEY}]", "targets": '{a: {type: s3, path: b, options: {a: "b\\nc"}}}'}, "must be one line"),
        ({"recipients": f"[{KEY}]", "keep": "{last: 0}"}, "at least 1"),
        ({"recipients": f"[{KEY}]", "schedule": "every 6h"}, "not a calendar event"),
        ({"recipients": f"[{KEY}]", "on_failure": "[send mail]"}, "not a systemd unit"),
        ({"recipients": f"[{KEY}]", "metrics": '"/a\\nb"'}, "must be one line"),
        (
            {"recipients": f"[{KEY}]", "targets": "{a: {type: s3, path: b, known_hosts: c}}"},
            "is not allowed with type s3",
        ),
        (
            {"recipients": f"[{KEY}]", "targets": "{a: {type: sftp, path: b, known_hosts: c, options: {ssh: ssh}}}"},
            "is not allowed with ssh",
        ),
    ],
)
def test_invalid_sections_are_rejected(loader: InventoryLoader, keys: dict[str, str], why: str) -> None:
    assert why in loader.problem(section(**keys)).message


def test_schedule_accepts_cron_syntax(loader: InventoryLoader) -> None:
    keys = {"recipients": f"[{KEY}]", "targets": "{a: {type: local, path: /srv}}"}
    cluster = loader.load(section(schedule="'0 2 * * *'", **keys))
    assert cluster.settings.backup.schedule == "*-*-* 02:00:00"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize(
    ("schedule", "why"), [("'*-*-* 25:00'", "systemd cannot parse"), ("'0 0 30 2 *'", "never occurs")]
)
def test_local_systemd_validates_the_schedule(loader: InventoryLoader, schedule: str, why: str) -> None:
    assert why in loader.problem(section(schedule=schedule, recipients=f"[{KEY}]")).message


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_past_one_time_schedule_is_only_a_warning(loader: InventoryLoader) -> None:
    text = section(schedule="2020-01-01 12:00:00 UTC", recipients=f"[{KEY}]", targets="{a: {type: local, path: /srv}}")
    assert "has passed" in loader.warning(text)


@pytest.mark.parametrize("name", ["secret_access_key", "pass", "key", "client_secret", "sas_url", "key_pem", "token"])
def test_inline_secret_is_a_warning_and_is_not_shown(loader: InventoryLoader, name: str) -> None:
    target = f"\n    a:\n      type: s3\n      path: b\n      options:\n        {name}: hunter2"
    warning = loader.warning(section(recipients=f"[{KEY}]", targets=target))
    assert "this is a secret" in warning
    assert f"next to options: secrets: {{{name}: {{file: PATH}}}}" in warning
    assert "hunter2" not in warning


@pytest.mark.parametrize("name", ["access_key_id", "key_file", "token_url", "known_hosts_file", "ask_password", "user"])
def test_non_secret_options_are_accepted(loader: InventoryLoader, name: str) -> None:
    target = f"{{a: {{type: sftp, path: b, options: {{{name}: x}}}}}}"
    assert loader.load(section(recipients=f"[{KEY}]", targets=target)).settings.backup.targets["a"].options == {
        name: "x"
    }


def test_on_failure_units_are_named_as_for_systemctl(loader: InventoryLoader) -> None:
    text = section(recipients=f"[{KEY}]", on_failure="[alert, 'mail@ops.service']")
    assert loader.load(text).settings.backup.on_failure == ("alert.service", "mail@ops.service")


def test_backups_without_targets_get_a_warning(loader: InventoryLoader) -> None:
    assert "lost together with the hosts" in loader.warning(section(recipients=f"[{KEY}]"))


def test_only_dedicated_etcd_hosts_of_another_tool_lack_the_cas(loader: InventoryLoader) -> None:
    etcd = "".join(f"  e{n}: {{address: 198.18.0.8{n}, roles: [etcd]}}\n" for n in range(1, 4))
    backup = f"backup: {{recipients: [{KEY}], targets: {{a: {{type: local, path: /srv}}}}}}\n"
    cluster = loader.load(BASE + etcd + backup)
    assert list(check_backups(cluster)) == []
    [problem] = check_backups(replace(cluster, settings=cluster.settings.model_copy(update={"managed_by": "kubeadm"})))
    assert "do not have the cluster's CAs" in problem.message


def test_secret_file_must_exist_and_be_private(loader: InventoryLoader) -> None:
    text = section(recipients=f"[{KEY}]", targets=f"{{offsite: {TARGET}}}")
    assert "No such file" in loader.problem(text).message
    (loader.directory / "key").write_text("secret\n")
    (loader.directory / "key").chmod(0o644)
    assert "can be read by others" in loader.problem(text).message
    (loader.directory / "key").chmod(0o440)
    assert "can be read by others" in loader.problem(text).message


def test_secret_mounted_by_kubernetes_may_be_group_readable(
    loader: InventoryLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kubelet adds 0440 to the mode of what it mounts with an fsGroup (pkg/volume/volume_linux.go)."""
    text = section(recipients=f"[{KEY}]", targets=f"{{offsite: {TARGET}}}")
    (loader.directory / "key").write_text("secret\n")
    monkeypatch.setattr(os, "getuid", lambda: 65532)
    (loader.directory / "key").chmod(0o440)
    assert loader.load(text).settings.backup.on
    (loader.directory / "key").chmod(0o444)
    assert "can be read by others" in loader.problem(text).message


def with_target(keys: str) -> str:
    return section(recipients=f"[{KEY}]", targets=f"{{t: {{{keys}}}}}")


@pytest.mark.parametrize(
    ("keys", "hint"),
    [
        ("type: s3, path: 's3://bucket/x'", "write bucket/x"),
        ("type: s3, path: 'https://id:a/b@minio.example/bucket'", "write bucket; the server"),
        ("type: minio, path: b", "write type: s3, with options: {provider: Minio"),
        ("type: nfs, path: /mnt/b", "write type: local"),
        ("type: s3, bucket: b", "'path'"),
        ("type: s3, path: b, endpoint: x", "under `options`"),
        ("type: s3, path: b, secret_access_key: x", "secrets: {secret_access_key: {file: PATH}}"),
        ("type: s3, path: b, secrets: {secret_access_key: {env: X}}", "write {file: PATH}"),
        ("type: s3, path: b, options: {AWS_ACCESS_KEY_ID: x}", "write access_key_id"),
    ],
)
def test_a_target_that_cannot_work_is_rejected(loader: InventoryLoader, keys: str, hint: str) -> None:
    assert hint in (loader.problem(with_target(keys)).hint or "")


@pytest.mark.parametrize(
    ("keys", "warning"),
    [
        ("type: sfpt, path: b", "did you mean 'sftp'?"),
        ("type: sftp, path: b", "names no server"),
        ("type: sftp, path: 'me@nas:/srv/b', options: {host: nas}", "write /srv/b;"),
        ("type: sftp, path: ~/b, options: {host: nas}", "write b,"),
        ("type: s3, path: 'remote:bucket'", "write bucket;"),
        ("type: s3, path: b, options: {endpoint_url: x}", "ignores this option (write endpoint)"),
        ("type: local, path: backups", "not an absolute path"),
    ],
)
def test_a_doubtful_target_gets_a_warning(loader: InventoryLoader, keys: str, warning: str) -> None:
    assert warning in loader.warning(with_target(keys))


@pytest.mark.parametrize(("written", "backend"), [("S3", "s3"), ("google cloud storage", "googlecloudstorage")])
def test_a_type_may_be_written_as_in_rclones_documentation(loader: InventoryLoader, written: str, backend: str) -> None:
    assert loader.load(with_target(f"type: {written}, path: 'b/a:b'")).settings.backup.targets["t"].type == backend
    assert loader.notes == []


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
def test_the_schedule_of_defragmentation_is_checked_too(loader: InventoryLoader) -> None:
    text = BASE + "etcd: {defrag: {schedule: 'WHEN'}}"
    assert "systemd cannot parse" in loader.problem(text.replace("WHEN", "Sun 25:30")).message
    assert "never occurs" in loader.warning(text.replace("WHEN", "0 3 31 2 *"))
