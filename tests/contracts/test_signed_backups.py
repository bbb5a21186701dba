"""Signed backups at a target that someone else can write to, with the real age, openssl and rclone."""

import json
import shutil
import subprocess
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyrage
import pytest

from kbootstrap.agent.storage.signatures import UNSIGNED, KeyFile
from kbootstrap.backups.archives.errors import BackupForged
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.archives.opening import open_backup
from kbootstrap.backups.archives.pruning import prune_target
from kbootstrap.backups.archives.targets import TargetDirectory
from kbootstrap.events import Note
from kbootstrap.facts.installed.backups import HostBackups
from kbootstrap.facts.installed.signing import SIGNING_KEY
from kbootstrap.health.rules.backups import diagnose_backups, tampered_targets
from kbootstrap.health.status.backups import summarize
from kbootstrap.model.sections.backup import Keep
from kbootstrap.pki.backup_signing import new_signing_key, successor_of, trusting
from tests.support.backup_world import World, make_world, target, trusting_cluster
from tests.support.e2e.releases import RELEASES
from tests.support.forgery import SIGNATURES, forge_backup
from tests.support.status import basic

pytestmark = pytest.mark.long

IDENTITY = pyrage.x25519.Identity.generate()


@dataclass
class Site:
    """An etcd host, its target, and a control machine that has only the target."""

    world: World
    key: KeyFile
    notes: str = ""

    @property
    def directory(self):
        return self.world.root / "target/demo"

    @property
    def target(self):
        return TargetDirectory("offsite", f"offsite:{self.directory}", self.world.root / "rclone.conf")

    def install(self, key):
        self.key = key
        (self.world.root / "signing.key").write_bytes(key.content)

    def stored(self):
        return self.world.backups(self.directory)

    def open(self, backup="latest", signers=None, **options):
        """Return the ID of the backup that a restore takes, and its database."""
        cluster, events = trusting_cluster(self.key.trusted if signers is None else signers), []
        selection = BackupSelection(self.world.root / "key", backup, "offsite", [self.target], **options)
        with open_backup(cluster, selection, events.append) as opened:
            self.notes = "\n".join(one.text for one in events if isinstance(one, Note) and one.level == "warning")
            return opened.archive.manifest.id, opened.archive.database.read_text().strip()

    def status(self):
        """Return the recovery point, and the findings of `status` by their codes."""
        assert self.world.run("refresh")[0] == 0
        fact = HostBackups(self.world.directory, self.world.directory / ".targets", Path("/dev/null"), "none")
        command = fact.command.replace(str(SIGNING_KEY), f"{self.world.root}/signing.key")
        output = subprocess.run(["sh", "-c", f"systemctl() {{ :; }}\n{command}"], capture_output=True, check=False)
        overview = summarize({"cp1": fact.value(output.stdout)}, None, (), datetime.now(UTC))
        status, settings = replace(basic.status(), backups=overview), trusting_cluster(()).settings
        problems = (*diagnose_backups(status, settings), *tampered_targets(status))
        return overview.recovery_point.id, {problem.code: problem for problem in problems}


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    world = make_world(tmp_path)
    for name in ("age", "rclone"):
        if shutil.which(name) is None:
            pytest.skip(f"{name} is not installed")
        (tmp_path / "bin" / name).unlink()
    (tmp_path / "key").write_text(f"{IDENTITY}\n")
    (tmp_path / "recipients").write_text(f"{IDENTITY.to_public()}\n")
    (tmp_path / "rclone.conf").write_text("[offsite]\ntype = local\n")
    targets = {"offsite": target(tmp_path, f"offsite:{tmp_path}/target/demo")}
    made = Site(world.configure(targets=targets, signing_key=f"{tmp_path}/signing.key"), new_signing_key())
    made.install(made.key)
    return made


def later(host="cp1", minutes=1):
    return f"demo-{datetime.now(UTC) + timedelta(minutes=minutes):%Y%m%dT%H%M%SZ}-{host}"


@pytest.mark.parametrize("signature", SIGNATURES)
def test_a_rewritten_backup_is_refused(site, signature):
    first, second = site.world.made(), site.world.made()
    assert (site.open(), site.notes, site.status()) == ((second, "a database"), "", (second, {}))
    forge_backup(site.directory, second, signature)
    assert site.open() == (first, "a database")
    assert f"not used: {second} at offsite" in site.notes
    with pytest.raises(BackupForged, match="fails the check of its signature"):
        site.open(second)
    assert site.open(second, force=True) == (second, "forged")
    assert "unverified" in site.notes
    assert second in site.status()[1]["backup-forged"].message
    assert f"damaged offsite {second} " in site.world.run("verify", "offsite")[1]
    assert "is refused" in site.world.run("fetch", second, "offsite")[2]
    forge_backup(site.directory, first, signature)
    with pytest.raises(BackupForged, match="no backup passes"):
        site.open(force=True)


@pytest.mark.parametrize("signature", ["removed", "own key"])
def test_added_backups_are_not_chosen_and_displace_none(site, signature):
    first = site.world.made()
    added = [forge_backup(site.directory, first, signature, name=later("cp9", minutes)) for minutes in (1, 2, 3)]
    second = site.world.made()
    assert site.stored() == sorted((first, second, *added))
    keep, now = Keep(last=2, daily=0, weekly=0, monthly=0, protected_days=0), datetime.now(UTC) + timedelta(hours=1)
    assert prune_target(site.target, "", site.key.trusted, keep, now, dry_run=True) == []
    point, problems = site.status()
    assert (site.open()[0], point, [*problems]) == (second, second, ["backup-forged"])


def test_an_added_fork_is_not_chosen(site):
    site.install(trusting(site.key, [UNSIGNED]))
    first = site.world.made()
    name = forge_backup(site.directory, first, "removed", name=later("cp1-fork-0123abcd"))
    (fork := site.directory / "forks/0123abcd").mkdir(parents=True)
    for file in site.directory.glob(f"{name}.*"):
        file.rename(fork / file.name)
    assert site.open()[0] == first
    assert f"not used: {name} and all else" in site.notes


def test_a_genuine_backup_under_a_later_id_is_refused(site):
    first, name = site.world.made(), later()
    for suffix in (".json", ".tar.age"):
        shutil.copy(site.directory / f"{first}{suffix}", site.directory / f"{name}{suffix}")
    assert site.open()[0] == site.status()[0] == first


def test_a_deleted_backup_is_reported_unless_it_has_expired(site):
    def delete(name):
        for file in site.directory.glob(f"{name}.*"):
            file.unlink()

    first, second = site.world.made(), site.world.made()
    seen = (site.world.directory / ".targets/offsite/.seen").read_bytes()
    third = site.world.made()
    (site.world.directory / ".targets/offsite/.seen").write_bytes(seen)  # as if another host had pruned
    assert (first in site.stored(), site.status()) == (False, (third, {}))
    delete(second)
    assert second in site.status()[1]["backup-vanished"].message
    assert second in site.status()[1]["backup-vanished"].message
    assert site.world.made() == site.status()[0]
    assert site.status()[1] == {}


def test_an_inventory_from_before_rotations_verifies_later_backups(site):
    first, before = site.world.made(), site.key
    site.install(successor_of(successor_of(before)))
    second = site.world.made()
    assert (site.open(signers=[before.signer])[0], site.notes) == (second, "")
    assert (site.open(first)[0], site.notes, site.status()) == (first, "", (second, {}))
    with pytest.raises(BackupForged) as refusal:
        site.open(first, signers=[site.key.signer])
    assert before.signer in refusal.value.output


def test_without_a_known_key_a_backup_restores_as_unverified(site):
    name = site.world.made()
    assert site.open(signers=()) == (name, "a database")
    assert f"{name} is unverified" in site.notes
    assert site.key.signer in site.notes


@pytest.mark.parametrize("damage", ["", "line", "key"])
def test_a_host_with_a_damaged_key_saves_its_backup_and_fails(site, damage):
    first, line = site.world.made(), site.key.content.splitlines(keepends=True)[0]
    (site.world.root / "signing.key").write_bytes({"": b"", "line": b"{}\n" + site.key.private, "key": line}[damage])
    for _ in range(2):
        code, _, errors = site.world.run("run")
        assert (code, "it could not be signed" in errors, "kbootstrap up" in errors) == (1, True, True)
    assert (len(site.stored()), site.open()[0]) == (3, first)


@pytest.mark.parametrize("release", RELEASES)
def test_the_backups_of_a_release_restore_but_never_precede_a_signed_one(site, release):
    site.install(trusting(site.key, [UNSIGNED]))
    old = site.world.write_release(release).made()
    assert "signature" not in json.loads((site.directory / f"{old}.json").read_text())
    for signers in ((), site.key.trusted):
        assert (site.open(signers=signers), site.notes) == (
            (old, "a database"),
            f"{old} is unverified: it is not signed",
        )
    new = site.world.write().made()
    assert (site.open()[0], site.notes, site.open(old)[0], site.status()) == (new, "", old, (new, {}))
    stripped = forge_backup(site.directory, new, "removed", name=later())
    forge_backup(site.directory, new, "removed", name=later("cp9"))
    forge_backup(site.directory, new, "removed", name=later(minutes=-5))
    assert site.open()[0] == site.status()[0] == new
    with pytest.raises(BackupForged):
        site.open(stripped)
