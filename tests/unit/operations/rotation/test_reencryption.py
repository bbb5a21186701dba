"""Finding the values in etcd that an old key encrypted, and never dropping a key that one still needs."""

import re

import pytest

from kbootstrap.errors import CheckFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.discovery import Resource, Resources
from kbootstrap.operations.rotation import reencryption
from kbootstrap.operations.rotation.reencryption import etcd_prefixes, header, locate, reencrypt, stored_headers
from kbootstrap.pki.encryption import IDENTITY, Encryption, Provider, new_secret, secretbox
from tests.support.local_host import shell

OLD, NEW = secretbox(new_secret()), secretbox(new_secret())
CONFIG = Encryption({"secrets": (NEW, OLD, IDENTITY)})
RESOURCES = {
    ("", "Secret"): Resource("secrets", True, ("v1",)),
    ("", "Namespace"): Resource("namespaces", False, ("v1",)),
    ("", "Node"): Resource("nodes", False, ("v1",)),
    ("", "Service"): Resource("services", True, ("v1",)),
    ("", "Event"): Resource("events", True, ("v1",)),
    ("events.k8s.io", "Event"): Resource("events", True, ("v1",)),
    ("rbac.authorization.k8s.io", "ClusterRole"): Resource("clusterroles", False, ("v1",)),
    ("example.com", "Secret"): Resource("secrets", True, ("v2", "v1")),
}


@pytest.mark.parametrize(
    ("key", "resource", "path"),
    [
        ("secrets/shop/db", "secrets", "/api/v1/namespaces/shop/secrets/db"),
        ("minions/w1", "nodes", "/api/v1/nodes/w1"),
        ("services/specs/shop/web", "services", "/api/v1/namespaces/shop/services/web"),
        ("events/shop/a", "events", "/api/v1/namespaces/shop/events/a"),
        ("example.com/secrets/shop/db", "secrets.example.com", "/apis/example.com/v2/namespaces/shop/secrets/db"),
        (
            'clusterroles/a "b"',
            "clusterroles.rbac.authorization.k8s.io",
            "/apis/rbac.authorization.k8s.io/v1/clusterroles/a%20%22b%22",
        ),
    ],
)
def test_an_etcd_key_is_located_in_the_api(key, resource, path):
    assert locate(f"/registry/{key}", etcd_prefixes(RESOURCES)) == (resource, path)


class Etcd:
    """Hosts whose etcdctl is a shell function over `values`, and whose API refuses to patch `stuck` Secrets."""

    name = "cp1"

    def __init__(self, directory, values, stuck=(), failing=False):
        self.values = {"/registry/namespaces/kube-system": "k8s\0", **values}
        self.directory, self.stuck, self.failing, self.patched = directory, stuck, failing, []
        self.etcd = self.control_plane = self

    def output(self, _connection, script, _failure):
        if "--keys-only" in script:
            return "\n\n".join(sorted(self.values))

        def printed(match):
            file = self.directory / match[1].replace("/", "_")
            pairs = (f"{key}\n{value}\n" for key, value in sorted(self.values.items()) if match[1] <= key < match[2])
            file.write_text("".join(pairs))
            return "false" if self.failing else f"cat {file}"

        return shell(re.sub(r"^.* get (\S+) (\S+)", printed, script, flags=re.MULTILINE)).text

    def patch(self, paths, _patch):
        self.patched += paths
        for *_, namespace, _, name in (path.split("/") for path in paths):
            if name not in self.stuck:
                self.values[f"/registry/secrets/{namespace}/{name}"] = f"{header(NEW)}\xff"


@pytest.fixture(autouse=True)
def _discovery(monkeypatch):
    monkeypatch.setattr(reencryption, "read_facts", lambda *_: Facts({Resources(): RESOURCES}))


def test_old_and_plain_secrets_on_all_pages_are_rewritten(tmp_path):
    values = {f"/registry/secrets/a/s{number}": f"{header(OLD)}\0\n\xfe" for number in range(450)}
    values |= {"/registry/secrets/b/plain": "k8s\0\n/registry/secrets/b/text", "/registry/secrets/b/new": header(NEW)}
    etcd = Etcd(tmp_path, values)
    assert reencrypt(etcd, CONFIG, NEW) == len(etcd.patched) == 451
    assert set(stored_headers(etcd).values()) == {"", header(NEW)}


@pytest.mark.parametrize("key", ["/registry/secrets/a/stuck", "/registry/ranges/serviceips"])
def test_a_value_that_cannot_be_rewritten_keeps_the_old_key(tmp_path, key):
    with pytest.raises(CheckFailed, match="old encryption key is kept") as raised:
        reencrypt(Etcd(tmp_path, {key: header(OLD)}, stuck=("stuck",)), CONFIG, NEW)
    assert raised.value.output == key


def test_data_that_cannot_be_read_is_not_taken_for_rewritten(tmp_path):
    with pytest.raises(CheckFailed, match="cannot be read"):
        reencrypt(Etcd(tmp_path, {}, failing=True), CONFIG, NEW)
    elsewhere = Etcd(tmp_path, {})
    elsewhere.values.clear()
    with pytest.raises(CheckFailed, match="no cluster under /registry/"):
        reencrypt(elsewhere, CONFIG, NEW)


VAULT, FORMER = (Provider("kms", name, kms={"apiVersion": "v2", "name": name}) for name in ("vault", "former"))


def test_a_former_plugin_is_kept_while_a_value_needs_it(tmp_path):
    values = {"/registry/secrets/a/stuck": "k8s:enc:kms:v2:former:\n", "/registry/secrets/a/b": header(VAULT)}
    etcd, config = Etcd(tmp_path, values, stuck=["stuck"]), Encryption({"secrets": (VAULT, FORMER)})
    assert reencrypt(etcd, config, NEW) == 0
    with pytest.raises(CheckFailed, match="1 of etcd's values"):
        reencrypt(etcd, config, NEW, (FORMER,))
