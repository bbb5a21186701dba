"""`inventory recover`: backups and key exports as sources, the file that it writes, and the list of references."""

import json
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.cli.main import run
from tests.support.backup_files import BACKUP, BackupFactory, tar_of
from tests.support.inventories import BASE

NEWER = "demo-20261122T060000Z-cp2"
FULL = f"""{BASE}\
ssh: {{user: ops, identity_file: ~/.ssh/id, sudo_password: {{env: SUDO_PW}}, known_hosts: known}}
groups: {{all: {{ssh: {{identity_file: ~/.ssh/id}}, vars: {{file: not-a-file}}}}}}
proxy: {{http: "http://proxy.example.com:3128", username: me, password: {{env: PROXY_PW}}}}
backup:
  recipients: [{pyrage.x25519.Identity.generate().to_public()}]
  targets:
    vault: {{type: sftp, path: /srv, secrets: {{key_pem: {{file: vault.key}}}}, known_hosts: vault.hosts}}
    s3: {{type: s3, path: b, volume_account: {{secrets: {{secret_access_key: {{file: volumes.key}}}}}}}}
containerd: {{registries: {{"r.example.com:5000": {{ca_file: r.crt, username: me, password_file: r.pw}}}}}}
registry: {{users: {{ci: {{file: ci.pw}}}}}}
applications: {{shop: {{server_names: [shop.example.com], node_port: 30080, certificate: s.crt, key: s.key}}}}
manifests: {{shop: shop/, far: {{url: "https://example.com/x.yaml", sha256: {"a" * 64}}}}}
charts:
  own: {{chart: charts/own, values_files: [own.yaml]}}
  far: {{chart: "oci://example.com/far", version: 1.0.0}}
addons:
  local-path: {{}}
  cert-manager: {{email: a@example.com, acme_ca_file: acme.crt}}
  monitoring: {{alertmanager: am.yml, secrets: {{slack: {{file: slack.url}}, pager: {{env: PAGER_KEY}}}}}}
"""


class Store:
    """A directory of backups, and the command's output."""

    def __init__(self, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
        directory.mkdir(parents=True)
        self.factory, self.capsys, self.out, self.err = BackupFactory(directory), capsys, "", ""

    def backup(self, text: str, backup_id: str = BACKUP) -> Path:
        return self.factory.make(backup_id, spoil=lambda members: members.update({"inventory.yml": text.encode()}))

    def encrypted(self, name: str, content: bytes) -> Path:
        file = self.factory.directory / name
        file.write_bytes(pyrage.encrypt(content, [self.factory.key.to_public()]))
        return file

    def recover(self, *arguments: object) -> int:
        code = run([*map(str, ("inventory", "recover", "--identity", self.factory.identity, *arguments))])
        self.out, self.err = self.capsys.readouterr()
        return code

    def references(self, *arguments: object) -> dict[str, Any]:
        assert self.recover(*arguments, "--json") == 0, self.err
        return {one["name"].removeprefix(f"{Path.cwd()}/"): one for one in json.loads(self.out)["references"]}


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Store:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return Store(tmp_path / "bucket/demo", capsys)


def recovered() -> str:
    return Path("inventory.yml").read_text()


def test_a_backup_needs_no_json_file(store: Store) -> None:
    store.backup(f"# production\n{BASE}").rename("download.age")
    assert store.recover("download.age") == 0
    assert recovered() == f"# production\n{BASE}"
    assert Path("inventory.yml").stat().st_mode & 0o077 == 0
    assert "Wrote inventory.yml from download.age, saved 2026-11-21 06:00 UTC" in store.out


def test_a_directory_gives_its_newest_intact_backup(store: Store) -> None:
    store.backup(BASE)
    newer = store.backup(f"{BASE}# newer", NEWER)
    assert store.recover("bucket", "-i", "-") == 0
    assert store.out == f"{BASE}# newer"
    newer.write_bytes(newer.read_bytes()[:-100])
    assert store.recover("bucket", "-i", "-") == 0
    assert (store.out, f"{NEWER}.tar.age cannot be decrypted" in store.err) == (BASE, True)


def test_a_key_export_counts_as_a_backup_of_its_cluster(store: Store) -> None:
    store.backup(BASE)
    members = {"export.json": b'{"made": "2026-12-01T00:00:00+00:00"}', "inventory.yml": f"{BASE}# new".encode()}
    store.encrypted("demo-keys-20261201T000000Z.tar.age", tar_of(members))
    assert store.recover("bucket/demo") == 0
    assert recovered() == f"{BASE}# new"


def test_a_fork_and_its_parent_are_not_guessed_between(store: Store) -> None:
    original, copy = store.backup(BASE), store.backup(f"{BASE}# copy", f"{NEWER}-fork-0f0f0f0f")
    (directory := copy.parent / "forks/0f0f0f0f").mkdir(parents=True)
    copy.rename(directory / copy.name)
    assert store.recover("bucket") == 9
    assert (original.name in store.err, "the fork 0f0f0f0f: " in store.err) == (True, True)
    assert store.recover(str(directory)) == 0
    assert recovered() == f"{BASE}# copy"


def test_backups_of_several_clusters_are_not_guessed_between(store: Store) -> None:
    files = store.backup(BASE, NEWER), store.backup(BASE, "demo-keys-20261121T060000Z-cp1"), store.backup(BASE)
    assert store.recover("bucket") == 9
    assert [str(file.relative_to(Path.cwd())) in store.err for file in files] == [True, True, False]


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("typo.tar.age", "not a readable file"),
        ("./empty", "contains no backup"),
        ("./hosts.ini", "cannot be decrypted"),
        ("bucket/demo/text.age", "neither a backup nor a key export"),
        ("bucket/demo/other.age", "neither a backup nor a key export"),
        ("./foreign.age", "was not encrypted for the key"),
    ],
)
def test_unusable_sources(store: Store, source: str, message: str) -> None:
    Path("empty").mkdir()
    Path("hosts.ini").write_text("[all]\ncp1\n")
    Path("foreign.age").write_bytes(pyrage.encrypt(b"x", [pyrage.x25519.Identity.generate().to_public()]))
    store.encrypted("text.age", b"text")
    store.encrypted("other.age", tar_of({"inventory.yml": b"x"}))
    assert store.recover(source) == 9
    assert message in store.err
    assert not Path("inventory.yml").exists()


@pytest.mark.parametrize(
    "arguments",
    [[""], ["a b"], ["cp1:0"], ["cp1:70000"], ["cp1", "--sudo", "yes"], ["cp1", "--host-keys", "no"], ["x.tar.age"]],
)
def test_invalid_arguments_are_refused_before_connecting(arguments: list[str]) -> None:
    assert run(["inventory", "recover", *arguments]) == 3


def test_a_different_file_is_replaced_only_with_force(store: Store) -> None:
    file = store.backup(BASE)
    Path("inventory.yml").write_text("mine")
    assert (store.recover(file), recovered()) == (3, "mine")
    assert (store.recover(file, "--overwrite"), recovered()) == (0, BASE)
    assert store.recover(file) == 0
    assert "inventory.yml is the same as" in store.out


def test_a_second_recovery_keeps_the_first_copy(store: Store) -> None:
    file = store.backup(BASE)
    for edits in ("first", "second"):
        Path("inventory.yml").write_text(edits)
        assert store.recover(file, "--overwrite") == 0
    copies = {path.name: (path.read_text(), path.stat().st_mode & 0o777) for path in Path().glob("*.replaced*")}
    assert copies == {"inventory.yml.replaced": ("first", 0o600), "inventory.yml.replaced.2": ("second", 0o600)}
    assert "is now inventory.yml.replaced.2" in store.out


def test_a_directory_is_not_replaced(store: Store) -> None:
    assert store.recover(store.backup(BASE), "-i", ".", "--overwrite") == 3
    assert "is a directory" in store.err


def test_a_key_passed_with_i_is_never_replaced(store: Store) -> None:
    Path("id").write_text("-----BEGIN OPENSSH PRIVATE KEY-----\n")
    for key in (Path("id"), store.factory.identity):
        assert store.recover(store.backup(BASE), "-i", key, "--overwrite") == 3
        assert "--ssh-key" in store.err


def test_an_inventory_of_a_newer_release_is_written_and_reported(store: Store) -> None:
    assert store.recover(store.backup(f"{BASE}teleport: true\n")) == 3
    assert "teleport" in recovered()
    assert "newer kbootstrap" in store.err


def test_every_reference_is_listed_with_its_copy(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SUDO_PW", "hunter2")
    Path("shop").mkdir()
    found = store.references(store.backup(FULL))
    assert [name for name, one in found.items() if one["present"]] == [*found][-2:]
    assert {*[*found][-2:]} == {"SUDO_PW", "shop"}
    assert found["home/.ssh/id"]["keys"] == ["ssh.identity_file", "groups.all.ssh.identity_file"]
    copies = {
        "home/.ssh/id": "authorize a new key",
        "known": "ssh-keyscan",
        "SUDO_PW": "not on the cluster",
        "PROXY_PW": "/etc/containerd/",
        "vault.key": "targets/vault/key_pem",
        "vault.hosts": ".known_hosts/vault",
        "volumes.key": "volume-backup.conf on nodes",
        "r.crt": "certs.d/r.example.com:5000/ca.crt",
        "r.pw": "certs.d/r.example.com:5000/hosts.toml",
        "ci.pw": "new password",
        "s.crt": "/etc/kbootstrap/edge/shop.crt",
        "s.key": "/etc/kbootstrap/edge/shop.key",
        "shop": "memory-of=shop",
        "charts/own": "name=own",
        "own.yaml": "helm get values own",
        "acme.crt": "ClusterIssuer",
        "am.yml": "Secret alertmanager ",
        "slack.url": "slack in the Secret",
        "PAGER_KEY": "pager in the Secret",
    }
    assert found.keys() == copies.keys()
    assert [name for name, text in copies.items() if text not in found[name]["copy"]] == []
    assert store.recover("bucket") == 0
    assert "$PROXY_PW" in store.out
    assert "hunter2" not in store.out


def test_relative_paths_are_relative_to_the_new_file(store: Store) -> None:
    Path("repository").mkdir()
    assert "repository/vault.key" in store.references(store.backup(FULL), "-i", "repository/prod.yml")


def test_an_inventory_imported_from_ansible_needs_no_ansible_files(store: Store) -> None:
    Path("hosts.ini").write_text(
        "[kube_control_plane]\ncp1 ansible_host=198.18.0.11 ansible_ssh_private_key_file=~/.ssh/ansible\n"
    )
    assert run(["inventory", "import", "hosts.ini", "-i", "imported.yml"]) == 0
    Path("hosts.ini").unlink()
    store.capsys.readouterr()
    assert [*store.references(store.backup(Path("imported.yml").read_text()))] == ["home/.ssh/ansible"]
    assert run(["validate", "--no-local"]) == 0
