"""Which keys a restored cluster uses."""

from dataclasses import replace
from datetime import timedelta
from pathlib import PurePosixPath

import pytest

from kbootstrap.backups.archives.archive import _with_export
from kbootstrap.backups.archives.backup_keys import backup_pki
from kbootstrap.backups.archives.errors import BackupDamaged, BackupIncomplete
from kbootstrap.errors import PkiUnusable
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.operations.restore.keys import describe_keys, restored_keys
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.encryption import IDENTITY, SECRETS, Encryption, Provider
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.recover import PKI_PATHS
from kbootstrap.pki.replacement import retire_encryption
from tests.support.backup_files import MADE
from tests.support.preflight_facts import cluster
from tests.support.rotations import stages

OLD = create_pki("demo", MADE, 3650)
OTHER = create_pki("demo", MADE, 3650)


def files(pki: Pki) -> dict[PurePosixPath, bytes]:
    return {file.path: file.content for file in pki_files(pki)}


def seen(pki: Pki | None, *without: PurePosixPath) -> Facts:
    there = {} if pki is None else {path: content for path, content in files(pki).items() if path not in without}
    return Facts(
        {
            PathState(path): PathStat("file", 0o600, "root", "root", there[path]) if path in there else ABSENT
            for path in PKI_PATHS
        }
    )


def on_hosts(*pkis: Pki | None) -> dict[str, Facts]:
    return {host.name: seen(pki) for host, pki in zip(cluster().control_planes, pkis, strict=True)}


def test_bare_hosts_get_the_backups_keys() -> None:
    assert restored_keys(cluster(), on_hosts(None, None, None), files(OLD), MADE) == OLD


def test_hosts_keep_keys_that_match_the_backup() -> None:
    assert restored_keys(cluster(), on_hosts(OLD, OLD, None), files(OLD), MADE) == OLD


def test_what_hosts_lack_comes_from_the_backup() -> None:
    hosts = on_hosts(None, None, None) | {"cp1": seen(OLD, paths.CA_KEY, paths.SERVICE_ACCOUNT_PRIVATE)}
    assert restored_keys(cluster(), hosts, files(OLD), MADE) == OLD


OLD_KEY = OLD.encryption.providers(SECRETS)[0]
OWN_KEY = Provider("aescbc", "key2", "A" * 43 + "=")


def with_keys(*keys: Provider) -> Pki:
    return replace(OLD, encryption=Encryption({SECRETS: (*keys, IDENTITY)}))


def test_rotated_encryption_key_keeps_writing_and_the_backups_key_decrypts() -> None:
    changed = with_keys(OWN_KEY)
    found = restored_keys(cluster(), on_hosts(changed, changed, changed), files(OLD), MADE)
    assert found == with_keys(OWN_KEY, OLD_KEY)


def test_known_encryption_key_is_not_added_twice() -> None:
    changed = with_keys(OWN_KEY, OLD_KEY)
    assert restored_keys(cluster(), on_hosts(changed, changed, None), files(OLD), MADE) == changed


def test_a_backup_with_a_key_of_any_name_and_provider_is_accepted() -> None:
    changed = with_keys(OWN_KEY, OLD_KEY)
    assert backup_pki(files(changed), "demo") == changed
    assert restored_keys(cluster(), on_hosts(None, None, None), files(changed), MADE) == changed
    assert restored_keys(cluster(), on_hosts(OLD, OLD, OLD), files(changed), MADE) == with_keys(OLD_KEY, OWN_KEY)


@pytest.mark.parametrize("path", PKI_PATHS, ids=str)
def test_a_file_that_is_damaged_in_the_backup_is_taken_from_the_hosts(path: PurePosixPath) -> None:
    damaged = {**files(OLD), path: b"junk"}
    assert restored_keys(cluster(), on_hosts(OLD, None, None), damaged, MADE) == OLD
    with pytest.raises(BackupDamaged):
        restored_keys(cluster(), on_hosts(None, None, None), damaged, MADE)


def test_a_backup_from_before_a_ca_was_replaced_restores_with_the_new_one() -> None:
    rotated = replace(OLD, kubernetes=OTHER.kubernetes)
    assert restored_keys(cluster(), on_hosts(rotated, rotated, None), files(OLD), MADE) == rotated


def test_keys_of_another_cluster_are_not_replaced() -> None:
    with pytest.raises(PkiUnusable, match="do not match the backup") as error:
        restored_keys(cluster(), on_hosts(OTHER, OTHER, OTHER), files(OLD), MADE)
    assert "reset" in str(error.value.hint)
    assert any("the backup" in problem.message for problem in error.value.problems)


def test_inconsistent_keys_in_the_backup() -> None:
    mixed = {**files(OLD), paths.CA_KEY: OTHER.kubernetes.key}
    with pytest.raises(BackupDamaged, match="are inconsistent") as error:
        backup_pki(mixed, "demo")
    assert "ca.key" in str(error.value.output)
    with pytest.raises(BackupDamaged, match="are inconsistent"):
        restored_keys(cluster(), on_hosts(None, None, None), mixed, MADE)


PARTS = {path: content for path, content in files(OLD).items() if "ca.key" not in path.name}
"""The files that a dedicated etcd host may have."""


def test_what_the_backup_lacks_is_taken_from_the_hosts() -> None:
    assert restored_keys(cluster(), on_hosts(OLD, None, None), PARTS, MADE) == OLD
    assert restored_keys(cluster(), on_hosts(None, OLD, None), {}, MADE) == OLD


@pytest.mark.parametrize("kept", [PARTS, {}])
def test_missing_keys_are_never_regenerated(kept: dict[PurePosixPath, bytes]) -> None:
    with pytest.raises(BackupIncomplete, match=r"lacks .*ca\.key"):
        restored_keys(cluster(), on_hosts(None, None, None), kept, MADE)
    with pytest.raises(BackupIncomplete, match=r"lacks .*ca\.key"):
        backup_pki(kept, "demo")


def test_a_backup_from_before_a_rotation_of_all_keys() -> None:
    done = replace(stages(OLD)[-1], encryption=OTHER.encryption)
    record = {PathState(paths.ROTATION): replace(ABSENT, content=done.rotation.content)}
    hosts = {name: facts.merged(Facts(record)) for name, facts in on_hosts(done, done, done).items()}
    pki = restored_keys(cluster(), hosts, files(OLD), MADE)
    assert replace(pki, encryption=done.encryption) == done
    stay, tokens, encryption = describe_keys(pki, hosts, files(OLD))
    assert "ca, etcd-ca, front-proxy-ca, service-account: the hosts' newer keys stay" in stay
    assert "rotate service-account" in tokens
    assert f"{OLD_KEY} comes back" in encryption


def test_only_keys_that_come_back_are_mentioned() -> None:
    assert not list(describe_keys(OLD, on_hosts(OLD, OLD, None), files(OLD)))
    [message] = describe_keys(OLD, on_hosts(None, None, None), files(OLD))
    assert "rotate all" in message


def test_a_backup_without_keys_is_read_with_the_encryption_key_of_its_time() -> None:
    record = retire_encryption(OLD.rotation, OLD.encryption, MADE + timedelta(hours=1))
    stored = Facts({PathState(paths.ROTATION): replace(ABSENT, content=record.content)})
    rotated = replace(OLD, encryption=OTHER.encryption)
    hosts = {name: facts.merged(stored) for name, facts in on_hosts(rotated, rotated, rotated).items()}
    earlier, later = (restored_keys(cluster(), hosts, {}, MADE + timedelta(days=days)) for days in (0, 1))
    assert earlier.encryption.providers(SECRETS) == (OTHER.encryption.providers(SECRETS)[0], OLD_KEY, IDENTITY)
    assert later.encryption == OTHER.encryption


def test_a_backup_from_dedicated_etcd_from_before_a_rotation() -> None:
    done = stages(OLD)[-1]
    public = {path: files(OLD)[path] for path in (paths.CA_CERTIFICATE, paths.ETCD_CA_CERTIFICATE)}
    record = Facts({PathState(paths.ROTATION): replace(ABSENT, content=done.rotation.content)})
    hosts = {name: facts.merged(record) for name, facts in on_hosts(done, done, done).items()}
    assert restored_keys(cluster(), hosts, public, MADE) == done
    completed = _with_export(public, files(done), MADE)
    assert (
        backup_pki(completed, "demo") == restored_keys(cluster(), on_hosts(None, None, None), completed, MADE) == done
    )


def test_an_export_from_before_the_last_rotation_is_named() -> None:
    public = {paths.CA_CERTIFICATE: stages(OLD)[-1].kubernetes.certificate}
    with pytest.raises(BackupDamaged) as raised:
        backup_pki(_with_export(public, files(OLD), MADE), "demo")
    assert "after the last rotation" in raised.value.hint
