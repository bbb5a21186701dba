"""KMS plugins: their probe with the real curl, and backups that need one with the real etcd and kube-apiserver."""

import os
import socket
import time
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from unittest.mock import Mock

import pytest

from kbootstrap.backups import rehearse as rehearsal
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.serving.apiserver import count_objects, start_apiserver
from kbootstrap.backups.serving.scratch import LocalScratch, wait_until_ready
from kbootstrap.errors import CommandFailed
from kbootstrap.events import ignore
from kbootstrap.facts.installed import kms
from kbootstrap.facts.installed.kms import ABSENT, DENIED, NOT_V2, KmsFailures
from kbootstrap.kube.client import ApiError
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.sections.settings import ApiServer
from kbootstrap.operations.rotation.api import RotationHosts
from kbootstrap.operations.rotation.reencryption import reencrypt, refresh_kms_values
from kbootstrap.pki import paths
from kbootstrap.pki.encryption import new_secret, secretbox
from kbootstrap.pki.kms import configured_encryption
from tests.support.contracts.cached import program
from tests.support.e2e.small_cluster import INVENTORY, small_cluster
from tests.support.golden import contexts
from tests.support.kms_plugin import Plugin
from tests.support.local_host import read_here

pytestmark = pytest.mark.long

SECRETS = "/api/v1/namespaces/default/secrets"


def failures(*sockets):
    fact = KmsFailures(tuple(map(str, sockets)))
    return [*read_here(fact)[fact].values()]


@pytest.mark.parametrize("path", ["{directory}/a 'b$(c).sock", "/@kbootstrap-test-{pid}"])
def test_the_probe_tells_why_a_plugin_fails(tmp_path, path):
    path = path.format(directory=tmp_path, pid=os.getpid())
    assert failures(path) == [ABSENT]
    with Plugin(path) as plugin:
        assert failures(path) == []
        for plugin.healthz, shown in (("sealed", "sealed"), ("ok?", "ok?"), ("", ""), ("x" * 200, "x" * 120)):
            assert failures(path) == [f"it reports {shown!r}"]
        plugin.error = 14
        assert failures(path) == ["it reports 'no such key'"]
        plugin.error = 12
        assert failures(path) == [NOT_V2]
    assert failures(path) == [ABSENT]


def test_the_probe_of_a_hung_plugin_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(kms, "REQUEST_SECONDS", 1)
    with socket.socket(socket.AF_UNIX) as hung:
        hung.bind(str(tmp_path / "s"))
        hung.listen()
        assert failures(tmp_path / "s") == ["it does not respond"]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_probe_has_only_the_apiservers_access(tmp_path):
    with Plugin(path := tmp_path / "s"):
        os.chown(path, 65532, 0)
        path.chmod(0o755)
        assert failures(path) == [DENIED]
        path.chmod(0o660)
        assert failures(path) == []


def test_the_plugins_of_the_running_apiserver_are_found(tmp_path, monkeypatch):
    config = tmp_path / "encryption.yaml"
    monkeypatch.setattr(kms, "_RUNNING", kms._RUNNING.replace(str(paths.RUNNING_ENCRYPTION_CONFIG), str(config)))
    assert failures() == []
    config.write_text(
        f'- kms: {{endpoint: "unix://{tmp_path}/a"}}\n- kms: {{endpoint: unix:{tmp_path}/b, name: b}}\n'
        f"# endpoint: unix://{tmp_path}/former\n  endpoint: unix://{tmp_path}/c\r\n"
    )
    with Plugin(tmp_path / "a"):
        assert read_here(KmsFailures())[KmsFailures()] == {f"{tmp_path}/b": ABSENT, f"{tmp_path}/c": ABSENT}


@contextmanager
def kms_apiserver(small, directory):
    """Yield the cluster with another apiserver, whose plugin is at `directory`/s."""
    settings = ApiServer(kms={"name": "vault", "endpoint": f"unix://{directory}/s"})
    config = configured_encryption(small.maker.pki, Mock(settings=Mock(kube_apiserver=settings)))
    pki, keys = replace(small.maker.pki, encryption=config), {paths.ENCRYPTION_CONFIG: config.content}
    scratch = LocalScratch(directory)
    try:
        api = start_apiserver(scratch, small.programs["kube-apiserver"], keys, pki, small.member)
        yield replace(small, api=api, maker=replace(small.maker, pki=pki))
    finally:
        scratch.stop()


def test_a_rotation_gives_all_secrets_the_current_version_of_the_key(loopback, tmp_path):
    loopback.control_plane.secret("local")
    with Plugin(tmp_path / "s", "version-1") as plugin, kms_apiserver(loopback.control_plane, tmp_path) as small:
        small.secret("outdated")
        member, kubeconfig, config = small.member, loopback.paths[ADMIN_CONF], small.maker.pki.encryption
        kubeconfig.write_text(
            kubeconfig.read_text().replace(f":{loopback.control_plane.api.access.port}", f":{small.api.access.port}")
        )
        tls = f"--cacert={member.ca} --cert={member.certificate} --key={member.key}"
        loopback.paths[OWN.etcdctl] = f"{small.programs['etcdctl']} --endpoints={member.url} {tls}"
        hosts = RotationHosts(contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {}), {"cp1": loopback})

        def current():
            values = loopback.run_script(f"{OWN.etcdctl} get --prefix --print-value-only /registry/secrets/").stdout
            return values.count(b"version-2")

        def has_new_version():
            with suppress(ApiError):
                small.api.text("/readyz")  # queries the plugin, at most every 20 s
            small.secret(f"probe-{time.monotonic_ns()}")
            return current() > 0

        plugin.keys.append("version-2")
        wait_until_ready(small.scratch, "etcd", has_new_version, seconds=90)
        assert refresh_kms_values(hosts, config) == []
        assert reencrypt(hosts, config, secretbox(new_secret())) == 1
        assert current() == count_objects(small.api, SECRETS)
        refused = [f"{SECRETS}/outdated"]
        assert hosts.patch([f"{SECRETS}/deleted", *refused], {"type": "immutable-field"}) == refused


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """A cluster's backups and its plugin's socket. The first Secret has the local key, the second that of the KMS."""
    program("kube-apiserver")
    directory = tmp_path_factory.mktemp("kms")
    with small_cluster(tmp_path_factory.mktemp("backups")) as before, Plugin(directory / "s"):
        before.secret("earlier")
        with kms_apiserver(before, directory) as small:
            small.secret("later")
            factory = small.backup()
    factory.make()
    return BackupSelection(factory.identity, "latest", str(factory.directory)), directory / "s"


def test_a_rehearsal_reads_a_backup_with_a_later_version_of_the_key(source):
    selection, path = source
    with Plugin(path, "first", "second"):
        assert rehearsal.rehearse(INVENTORY, selection, ignore).objects["secrets"] == 2


@pytest.mark.parametrize(("keys", "message"), [((), "nothing listens"), (("another",), "cannot read the Secrets")])
def test_a_rehearsal_without_the_key_ends_at_once_and_does_not_blame_the_backup(source, keys, message, monkeypatch):
    selection, path = source
    monkeypatch.setattr("kbootstrap.backups.serving.apiserver.START_SECONDS", 3600)  # a wait would hang the test
    with ExitStack() as stack, pytest.raises(CommandFailed, match=message) as error:
        if keys:
            stack.enter_context(Plugin(path, *keys))
        rehearsal.rehearse(INVENTORY, selection, ignore)
    assert "KMS plugin" in error.value.hint
