"""The renewal job with a real apiserver and kubectl: what is published, and who can read it."""

import shutil
import subprocess
import time

import pytest

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.control_plane.apiserver_config import ANONYMOUS_PATHS
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.renewal import OFFERS, RenewalObjects
from kbootstrap.kube.requests import CURL
from kbootstrap.operations.runner.renewal import changes_script
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import Script
from tests.support.contracts.loopback_cluster import loopback_cluster
from tests.support.e2e.small_cluster import LocalScratch
from tests.support.renewal_site import Host, pytestmark, site

__all__ = ["pytestmark", "site"]


@pytest.fixture
def api(tmp_path_factory, monkeypatch):
    """A control plane with the anonymous paths of a cluster."""
    directory, start = tmp_path_factory.mktemp("api"), LocalScratch.start
    config = directory / "authentication.yaml"
    config.write_bytes(render_file("kube-apiserver/authentication.yaml.j2", anonymous_paths=ANONYMOUS_PATHS))

    def with_config(self, name, argv):
        start(self, name, [f"--authentication-config={config}" if "anonymous-auth" in str(w) else w for w in argv])

    monkeypatch.setattr(LocalScratch, "start", with_config)
    with loopback_cluster(directory) as found:
        yield found


def test_a_host_reads_only_its_own_certificates(api, site):
    server = f"127.0.0.1:{api.control_plane.api.access.port}"
    signer, worker = Host(site, "cp1", 10), Host(site, "w1", -1)
    command = kubectl(Script('"$@"'), timeout=60)
    for theirs, ours in api.paths.items():
        command = command.replace(str(theirs), str(ours))
    (site.root / "bin/kubectl").write_text(f"#!/bin/sh\n{command}\n")
    shutil.copy(api.paths[CA_CERTIFICATE], site.root / "bin/ca.crt")
    record = worker.state / "record"
    record.write_text(record.read_text().replace(site.api.netloc, server))

    def register(*entries):
        script = changes_script(read_facts(api, (RenewalObjects(),))[RenewalObjects()], entries, set())
        api.run_script(f"set -e\n{script}").require()
        return script

    def status(query):
        request = f"{CURL} --insecure --output /dev/null --write-out %{{http_code}} 'https://{server}{OFFERS}{query}'"
        return subprocess.check_output(["sh", "-c", request], text=True)

    assert register(worker.entry)
    assert "has not published" in worker.run()
    api.kubectl(f"annotate namespace kube-system 'kbootstrap.io/renewal-turn=cp2 {int(time.time()) + 600}'")
    assert "cp2 is restarting" in signer.run()
    assert "restarted kubelet" in worker.run()
    assert (signer.days_left(), worker.days_left(), signer.calls()) == ({365}, {365}, [])
    api.kubectl("annotate --overwrite namespace kube-system 'kbootstrap.io/renewal-turn=cp2 1'")
    assert "restarted kubelet" in signer.run()
    assert "renewal-turn" not in api.kubectl("get namespace kube-system --output=json")
    assert register(worker.entry) == ""

    own = f"?fieldSelector=metadata.name%3D{worker.entry['metadata']['name']}"
    assert [*map(status, (own, "", "?fieldSelector=metadata.name%3Dkube-root-ca.crt"))] == ["200", "403", "403"]
    assert register()
    assert [*map(status, (own, ""))] == ["403", "403"]
