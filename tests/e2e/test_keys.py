"""Keys that are edited or damaged by hand on real hosts: `up` loses none, and their backups restore.

Each test continues from the one before.
"""

import base64
import json
import secrets
from dataclasses import replace
from datetime import UTC, datetime
from itertools import takewhile
from shlex import quote

import pytest

from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.components.etcd.backup import SCRIPT
from kbootstrap.pki import paths
from kbootstrap.pki.certificate import issued_by
from kbootstrap.pki.issue import create_ca
from tests.support.e2e.journey import IDENTITY
from tests.support.e2e.testbed import Testbed

CONFIG = paths.ENCRYPTION_CONFIG


@pytest.fixture(scope="module")
def testbed(keys_journey: Testbed) -> Testbed:
    keys_journey.kubectl("create secret generic first --from-literal=value=first")
    return keys_journey


def with_first_key(testbed: Testbed, provider: str, name: str) -> str:
    config = json.loads(testbed.ssh("cp1", f"cat {CONFIG}"))
    key = {"name": name, "secret": base64.b64encode(secrets.token_bytes(32)).decode()}
    config["resources"][0]["providers"].insert(0, {provider: {"keys": [key]}})
    return json.dumps(config)


def create_secret(testbed: Testbed, name: str, host: str) -> str:
    """Create a Secret through one host's apiserver, and return the provider and key that encrypt it."""
    testbed.kubectl(f"{own_server(testbed, host)} create secret generic {name} --from-literal=value={name}", host=host)
    stored = f"etcdctl get --print-value-only /registry/secrets/default/{name}"
    return testbed.ssh(host, f"{stored} | head -n 1 | cut -d: -f3,5")


def own_server(testbed: Testbed, host: str) -> str:
    return f"--server=https://{testbed.spec.hosts[host].address}:6443"


def require_readable(testbed: Testbed, *names: str) -> None:
    for host in testbed.control_planes:
        found = testbed.kubectl(
            f"{own_server(testbed, host)} get secrets -o jsonpath={{.items[*].data.value}}", host=host
        )
        assert {base64.b64decode(value).decode() for value in found.split()} == {"kept", *names}, host


def test_a_key_on_two_hosts_and_damaged_files_on_the_third(testbed: Testbed) -> None:
    edited, before = with_first_key(testbed, "secretbox", "key2"), testbed.ssh("cp3", f"cat {CONFIG}")
    for host in ("cp1", "cp2"):
        testbed.ssh(host, f"cat >{CONFIG} && systemctl restart kube-apiserver", stdin=edited, timeout=300)
    assert create_secret(testbed, "second", "cp1") == "secretbox:key2"
    assert "encrypted with the key key2" in testbed.ssh("cp3", f"! {SCRIPT} run 2>&1", timeout=300)
    testbed.ssh("cp3", f"cd {paths.PKI} && : >ca.key && echo junk >sa.key && rm etcd/ca.key")
    testbed.ssh("cp3", f"sed -i '3y/ABCDEFGH/BCDEFGHA/' {paths.FRONT_PROXY_CA_CERTIFICATE}")
    testbed.run("up").expect(0, "is ready")
    require_readable(testbed, "first", "second")
    assert testbed.ssh("cp3", f"cat $(ls {CONFIG.parent}/.replaced/{CONFIG.name}.* | tail -n 1)") == before
    assert testbed.ssh("cp3", f"cat {paths.PKI}/.replaced/sa.key.*") == "junk"
    testbed.require_converged()


def test_a_key_in_one_file_and_a_new_ca_in_a_bundle(testbed: Testbed) -> None:
    testbed.ssh("cp2", f"cat >{CONFIG}", stdin=with_first_key(testbed, "aescbc", "key3"))
    new = create_ca("kubernetes-ca", "new", datetime.now(UTC), 3650)
    for host in testbed.control_planes:
        testbed.ssh(host, f"cat >>{paths.CA_CERTIFICATE}", stdin=new.certificate.decode())
        testbed.ssh(host, f"cat >{paths.CA_KEY}", stdin=new.key.decode())
    planned = testbed.plan()
    for host in testbed.control_planes:
        assert planned[host].count("restart kube-apiserver.service") == 2
    with testbed.start("up", "--json") as process:
        events = "".join(takewhile(lambda line: '"phase": "addons"' not in line, process.stdout))
        testbed.kubectl(f"-n kube-system rollout restart {DNS_WORKLOADS}")  # a pod reads the CA only at its start
        testbed.kubectl("-n local-path-storage rollout restart deployments")
        rest = process.communicate(timeout=1500)
    assert process.returncode == 0, rest
    assert "restart the pods that use the API" in events
    assert create_secret(testbed, "third", "cp3") == "aescbc:key3"
    require_readable(testbed, "first", "second", "third")
    assert issued_by(testbed.ssh("cp1", f"cat {paths.PKI}/apiserver.crt").encode(), new)
    assert set(testbed.on_all("curl -sk https://127.0.0.1:10257/healthz", testbed.control_planes).values()) == {"ok"}
    testbed.run("certs", "check").expect()
    testbed.run("kubeconfig", "--output", str(testbed.directory / "admin.conf")).expect()
    testbed.require_converged()


def test_its_backup_restores_from_a_machine_that_cannot_run_the_binaries(testbed: Testbed) -> None:
    wrapper, cache = testbed.directory / "noexec", quote(str(default_cache().root))
    script = f'mount --bind -o noexec {cache} {cache} && exec {quote(str(testbed.program))} "$@"'
    wrapper.write_text(f'#!/bin/sh\nexec unshare --mount sh -c {quote(script)} sh "$@"\n')
    wrapper.chmod(0o755)
    noexec = replace(testbed, program=wrapper)
    testbed.run("backup", "run").expect()
    rehearsed = noexec.run("backup", "rehearse", "--identity", IDENTITY).expect(0, "proven")
    assert "rehearsing on cp3" in " ".join(rehearsed.text.split())
    testbed.kubectl("delete secret second third")
    restored = noexec.run("restore", "--identity", IDENTITY, "--yes", timeout=1500)
    assert "rehearsing on cp" in " ".join(restored.expect().text.split())
    require_readable(testbed, "first", "second", "third")
    testbed.require_converged()
