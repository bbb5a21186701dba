"""Merging into a user's kubeconfig loses no existing entry."""

import base64
import stat
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import yaml

from kbootstrap.errors import InvalidInput, KbootstrapError
from kbootstrap.operations.certificates import kubeconfig_file
from kbootstrap.operations.certificates.kubeconfig_file import write_kubeconfig
from kbootstrap.pki.issue import create_ca
from kbootstrap.pki.kubeconfig import kubeconfig_text

OTHERS = """\
apiVersion: v1
kind: Config
preferences: {colors: true}
clusters:
- name: work
  cluster:
    server: https://work:6443
    insecure-skip-tls-verify: true
    extensions: [{name: x, extension: {at: 2026-01-02T03:04:05Z}}]
users:
- name: kubernetes-admin
  user: {auth-provider: {name: gcp, config: {expiry: 2026-01-02T03:04:05Z, id: "0123"}}}
contexts:
- name: kubernetes-admin@work
  context: {cluster: work, user: kubernetes-admin, namespace: web}
current-context: kubernetes-admin@work
x-mine: kept
"""


def access(name: str = "demo", *, user: str = "ada", server: str = "https://demo:6443", ca: str = "ca") -> str:
    return kubeconfig_text(
        server_url=server,
        cluster_name=name,
        user=user,
        entry=f"{user}@{name}",
        ca=ca.encode(),
        certificate=b"certificate",
        key=b"key",
    )


def has(path: Path) -> dict[str, Any]:
    """Parsed without converting YAML timestamps."""
    return yaml.load(path.read_text(), yaml.BaseLoader)


def names(path: Path) -> dict[str, list[str]]:
    return {section: [one["name"] for one in has(path)[section]] for section in ("clusters", "users", "contexts")}


@pytest.fixture
def config(tmp_path: Path) -> Path:
    path = tmp_path / "config"
    path.write_text(OTHERS)
    return path


def test_new_file_is_readable_only_by_its_owner(tmp_path: Path) -> None:
    target = tmp_path / "new" / "config"
    write_kubeconfig(access(), target)
    assert target.read_text() == access()
    assert stat.S_IMODE(target.stat().st_mode) == 0o600
    assert list(target.parent.iterdir()) == [target]


def test_unwritable_path_is_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    for path in (tmp_path / "file" / "config", tmp_path):
        with pytest.raises(KbootstrapError, match="cannot be written"):
            write_kubeconfig(access(), path)


def test_existing_entries_are_kept(config: Path) -> None:
    before = has(config)
    write_kubeconfig(access(), config)
    after = has(config)
    added = yaml.load(access(), yaml.BaseLoader)
    for section in ("clusters", "users", "contexts"):
        assert after[section] == [*before[section], *added[section]]
        del before[section], after[section]
    assert after == before
    assert stat.S_IMODE(config.stat().st_mode) == 0o600


def test_current_context_is_set_on_request_or_if_unset(config: Path) -> None:
    write_kubeconfig(access(), config, current=True)
    assert has(config)["current-context"] == "ada@demo"
    config.write_text('clusters: null\ncontexts: []\ncurrent-context: ""\nkind: Config\n')
    write_kubeconfig(access(), config)
    assert has(config)["current-context"] == "ada@demo"


def test_existing_cluster_entry_is_updated_and_keeps_user_settings(config: Path) -> None:
    write_kubeconfig(access(), config)
    mine = has(config)
    mine["clusters"][1]["cluster"] |= {"proxy-url": "socks5://here", "server": "https://old:6443"}
    mine["contexts"][1]["context"] |= {"namespace": "web"}
    mine["users"][1]["user"] = {"token": "old"}
    config.write_text(yaml.safe_dump(mine))
    write_kubeconfig(access(), config, repoint=True)
    renewed = has(config)
    assert [len(renewed[section]) for section in ("clusters", "users", "contexts")] == [2, 2, 2]
    assert renewed["clusters"][1]["cluster"]["proxy-url"] == "socks5://here"
    assert renewed["clusters"][1]["cluster"]["server"] == "https://demo:6443"
    assert renewed["contexts"][1]["context"]["namespace"] == "web"
    assert "token" not in renewed["users"][1]["user"]


def test_recreated_cluster_counts_as_the_same(config: Path) -> None:
    write_kubeconfig(access(ca="old"), config)
    write_kubeconfig(access(ca="new"), config)
    assert names(config)["clusters"] == ["work", "demo"]


@pytest.mark.parametrize("ca", ["ca", "other"])
def test_another_cluster_of_the_same_name_is_not_replaced(config: Path, ca: str) -> None:
    write_kubeconfig(access(), config)
    before = config.read_text()
    with pytest.raises(InvalidInput, match="a cluster named demo at https://demo:6443, but") as caught:
        write_kubeconfig(access(server="https://other:6443", ca=ca), config)
    assert "--name" in str(caught.value.hint)
    assert config.read_text() == before


def test_replaced_user_is_removed_unless_still_referenced(config: Path) -> None:
    old = access(user="kubernetes-admin").replace("name: kubernetes-admin@demo", "name: kubernetes-admin", 1)
    config.write_text(old.replace('user: "kubernetes-admin@demo"', "user: kubernetes-admin"))
    write_kubeconfig(access(user="kubernetes-admin"), config)
    assert names(config)["users"] == ["kubernetes-admin@demo"]
    config.write_text(OTHERS)
    write_kubeconfig(access(user="kubernetes-admin"), config)
    assert names(config)["users"] == ["kubernetes-admin", "kubernetes-admin@demo"]


def test_alone_leaves_a_single_user_so_the_file_can_be_shared(config: Path) -> None:
    own = config.with_name("demo.kubeconfig")
    write_kubeconfig(access(user="kubernetes-admin"), own, alone=True)
    write_kubeconfig(access(), own, alone=True)
    assert own.read_text() == access()
    write_kubeconfig(access(), config, alone=True)
    assert names(config)["clusters"] == ["work", "demo"]


def test_alone_keeps_a_copy_of_the_contexts_that_were_added_by_hand(tmp_path: Path) -> None:
    path, value = tmp_path / "demo.kubeconfig", yaml.safe_load(access())
    path.write_text(yaml.safe_dump({**value, "users": [{"name": "ada@demo", "user": {"exec": {"command": "login"}}}]}))
    assert write_kubeconfig(access(user="grace"), path, alone=True) is None
    value["contexts"].append({"name": "web", "context": {"cluster": "demo", "user": "ada@demo", "namespace": "web"}})
    path.write_text(before := yaml.safe_dump(value))
    assert write_kubeconfig(access(), path, alone=True) == tmp_path / "demo.web.kubeconfig"
    assert (tmp_path / "demo.web.kubeconfig").read_text() == before


def test_a_file_is_copied_only_if_it_would_lose_a_credential_that_has_not_expired(tmp_path: Path) -> None:
    path, past = tmp_path / "config", datetime.now(UTC) - timedelta(days=9)
    expired = base64.b64encode(create_ca("old", "demo", past, 1).certificate).decode()
    for user, copy in (
        ({"token": "old"}, tmp_path / "config.ada"),
        ({"client-key-data": "a2V5", "client-certificate-data": "damaged"}, tmp_path / "config.ada.2"),
        ({"client-key-data": "a2V5", "client-certificate-data": expired}, None),
        ({"exec": {"command": "kubectl"}}, None),
    ):
        before = yaml.safe_dump({**yaml.safe_load(access()), "users": [{"name": "ada@demo", "user": user}]})
        path.write_text(before)
        assert write_kubeconfig(access(), path) == copy
        assert copy is None or copy.read_text() == before


NOT_KUBECONFIGS = [
    b"[1, 2]",
    b"just text",
    b"clusters: {a: b}",
    b"{unclosed",
    b"\xff\xfe\x00",
    b"clusters: [a]",
    b"services: {web: {image: nginx}}",
    b"apiVersion: kbootstrap/v1\ncluster: {name: demo}\nhosts: {}\n",
    b"apiVersion: v1\nkind: Secret\n",
]


@pytest.mark.parametrize("there", NOT_KUBECONFIGS)
def test_other_content_is_replaced_only_with_force(tmp_path: Path, there: bytes) -> None:
    path = tmp_path / "file"
    path.write_bytes(there)
    with pytest.raises(InvalidInput, match="is not a kubeconfig"):
        write_kubeconfig(access(), path)
    assert path.read_bytes() == there
    write_kubeconfig(access(), path, force=True)
    assert path.read_text() == access()


def test_symlink_is_preserved(config: Path) -> None:
    link = config.with_name("link")
    link.symlink_to(config)
    write_kubeconfig(access(), link)
    assert link.is_symlink()
    assert names(config)["clusters"] == ["work", "demo"]


def test_special_file_is_written_directly(tmp_path: Path) -> None:
    link = tmp_path / "null"
    link.symlink_to("/dev/null")
    write_kubeconfig(access(), link)
    assert Path("/dev/null").is_char_device()


def test_waits_for_the_kubectl_lock(config: Path) -> None:
    lock = config.with_name("config.lock")
    lock.touch()
    threading.Timer(0.3, lock.unlink).start()
    write_kubeconfig(access(), config)
    assert names(config)["clusters"] == ["work", "demo"]
    assert not lock.exists()


def test_stale_lock_is_reported(config: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kubeconfig_file, "LOCK_SECONDS", 0)
    lock = config.with_name("config.lock")
    lock.touch()
    with pytest.raises(KbootstrapError, match="locked by another process") as caught:
        write_kubeconfig(access(), config)
    assert str(lock) in str(caught.value.hint)
    assert config.read_text() == OTHERS
