"""A running cluster gets a KMS plugin, and returns to a local key. Each test continues from the one before."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.backups.archives import protobuf
from tests.support import kms_plugin
from tests.support.e2e.journey import IDENTITY
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.rotating import PKI, admin_credentials
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

REFUSED = 5
SOCKET = "/run/kms.sock"
KMS = {"kube_apiserver": {"kms": {"name": "example", "endpoint": f"unix://{SOCKET}"}}}
ROTATE = ("rotate", "encryption", "--yes", "--no-backup")


def plugin_service() -> dict[str, Any]:
    """The `host` section that runs the tests' plugin."""
    source = Path(kms_plugin.__file__).read_text().replace(protobuf.__name__, "protobuf")
    files = {
        "/opt/kms/protobuf.py": Path(protobuf.__file__).read_text(),
        "/opt/kms/plugin.py": f"{source}\nPlugin({SOCKET!r})\nthreading.Event().wait()\n",
        "/etc/systemd/system/kms.service": "[Service]\nExecStart=python3 -B /opt/kms/plugin.py\n",
    }
    return {"packages": ["python3"], "services": ["kms"], "files": {p: {"content": c} for p, c in files.items()}}


@pytest.fixture(scope="module")
def testbed(addons_journey: Testbed) -> Testbed:
    addons_journey.write({"hosts": {name: {"host": plugin_service()} for name in addons_journey.control_planes}})
    addons_journey.run("up").expect()
    return addons_journey


def provider(testbed: Testbed, secret: str) -> str:
    return testbed.ssh(
        "cp1", f"etcdctl get --print-value-only /registry/secrets/default/{secret} | head -1 | cut -d: -f3"
    )


@contextmanager
def reading_secrets(testbed: Testbed) -> Iterator[None]:
    """Fail unless the API lists the Secrets throughout."""
    ca, admin = testbed.ssh("cp1", f"cat {PKI}/ca.crt"), admin_credentials(testbed, testbed.directory / "admin.pem")
    path = "/api/v1/namespaces/default/secrets"
    with probing(
        Probe(str(testbed.spec.vip), 6443, ca, interval=0.2, timeout=10, path=path, credentials=admin)
    ) as probe:
        yield
    testbed.note(summary := probe.summary(probe.requests[0].began))
    assert not probe.failures(), summary


def test_a_plugin_is_turned_on_without_a_failed_request(testbed: Testbed) -> None:
    testbed.kubectl("create secret generic before-kms --from-literal=value=before")
    testbed.change(KMS)
    testbed.ssh("cp2", f"chown nobody {SOCKET}")
    testbed.run("up").expect(REFUSED, "cp2: the KMS plugin example", "without capabilities")
    testbed.ssh("cp2", f"chmod g+w {SOCKET}")
    with reading_secrets(testbed):
        testbed.run("up").expect(0, "existing Secrets do not use the KMS")
    testbed.kubectl("create secret generic with-kms --from-literal=value=with")
    assert (provider(testbed, "before-kms"), provider(testbed, "with-kms")) == ("secretbox", "kms")


def test_status_names_a_dead_plugin(testbed: Testbed) -> None:
    ready = f"curl -sk -o /dev/null -w %{{http_code}} https://{testbed.spec.hosts['cp2'].address}:6443/readyz"
    testbed.ssh("cp2", "systemctl kill --signal=KILL kms")
    wait_until(lambda: testbed.ssh("cp2", ready) == "500", seconds=60, what="the apiserver is not ready")
    assert f"needs the KMS plugin at {SOCKET}: nothing listens there" in testbed.run("status").text
    testbed.ssh("cp2", "systemctl start kms")
    wait_until(lambda: testbed.ssh("cp2", ready) == "200", seconds=150, what="the apiserver is ready")


def test_a_backup_is_rehearsed_where_the_plugin_is(testbed: Testbed) -> None:
    testbed.run("backup", "run").expect(0, "KMS key of the plugin example")
    testbed.run("backup", "rehearse", "--identity", IDENTITY).expect(0, "rehearsing on cp3", "Secrets read")


def test_the_cluster_returns_to_a_local_key_without_a_failed_request(testbed: Testbed) -> None:
    testbed.change({"kube_apiserver": {"kms": "none"}})
    with reading_secrets(testbed):
        testbed.run(*ROTATE).expect(0, "only earlier backups need it")
    testbed.on_all("systemctl stop kms", testbed.control_planes)
    assert provider(testbed, "with-kms") == "secretbox"
    testbed.kubectl("delete secret before-kms with-kms")
    testbed.write({})
    testbed.run("up").expect()
