"""API requests with the real curl, including retries of transient errors."""

import base64
import subprocess
from itertools import count
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.kubernetes.api import parse_responses, request_script
from kbootstrap.facts.kubernetes.leases import LeaseAges
from kbootstrap.facts.kubernetes.releases import StatusReleases
from kbootstrap.pki.paths import CA_CERTIFICATE
from tests.support.probes.server import Reaction, Request, answer, serving

pytestmark = pytest.mark.slow

KUBECONFIG = """\
clusters:
- cluster:
    server: "{server}"
users:
- user:
    client-certificate-data: "{certificate}"
    client-key-data: "{key}"
"""
REFUSED = Reaction(answer("504 Gateway Timeout", b'{"kind":"Status"}\n'))
NO_SECRETS = Reaction(answer(body=b'{"kind":"PartialObjectMetadataList","items":[]}\n'))
NODES = Reaction(answer(body=b'{"kind":"NodeList","items":[{"kind":"Node","metadata":{}}]}\n'))


def kinds(directory: Path, *, refusals: int, patient: bool, refused: Reaction = REFUSED) -> list[str]:
    """Return the kinds of the successful responses, from an apiserver that rejects the first `refusals` requests."""
    attempts = count()

    def react(_: Request) -> Reaction:
        return refused if next(attempts) < refusals else NODES

    with serving(directory, react, plain=True) as server:
        config = directory / "admin.conf"
        config.write_text(KUBECONFIG.format(server=f"http://127.0.0.1:{server.target.port}", certificate="", key=""))
        script = request_script(["/api/v1/nodes"], kubeconfig=PurePosixPath(config), retry=patient)
        done = subprocess.run(["bash"], input=script.encode(), check=False, capture_output=True)
    return [found["kind"] for found in parse_responses(done.stdout)]


def test_a_transient_error_is_retried(tmp_path: Path) -> None:
    assert kinds(tmp_path, refusals=1, patient=True) == ["NodeList"]


@pytest.mark.parametrize("missing", [3, 20, 50])
def test_a_connection_that_breaks_mid_response(tmp_path: Path, missing: int) -> None:
    broken = Reaction(NODES.send[:-missing], "close")
    assert kinds(tmp_path, refusals=2, patient=True, refused=broken) == ["NodeList"]
    assert kinds(tmp_path, refusals=9, patient=True, refused=broken) == []


def test_requests_are_not_retried_by_default(tmp_path: Path) -> None:
    assert kinds(tmp_path, refusals=1, patient=False) == []


def test_an_unreachable_apiserver_gives_no_response(tmp_path: Path) -> None:
    assert kinds(tmp_path, refusals=9, patient=True) == []


@pytest.mark.parametrize(("reaction", "releases"), [(Reaction(then="hang"), None), (NO_SECRETS, ())])
def test_status_lists_releases_only_after_a_quick_response(tmp_path, reaction, releases):
    with serving(tmp_path, lambda _: reaction, plain=True) as server:
        config = tmp_path / "admin.conf"
        config.write_text(KUBECONFIG.format(server=f"http://127.0.0.1:{server.target.port}", certificate="", key=""))
        facts = [StatusReleases(), LeaseAges()]
        script = StatusReleases.script(facts).replace("/etc/kubernetes/admin.conf", str(config))
        done = subprocess.run(["sh"], input=script.encode(), check=False, capture_output=True)
    assert StatusReleases.parse(facts, done.stdout)[StatusReleases()] == releases
    assert any("secrets" in request.path for request in server.requests) == (releases is not None)


def test_remaining_requests_use_a_new_connection_after_a_close(tmp_path: Path) -> None:
    """Each connection rereads the client key. Apiservers close one request in a thousand (--goaway-chance)."""
    queries = [f"/api/v1/namespaces/{name}" for name in "abc"]

    def react(request: Request) -> Reaction:
        name = request.path.rpartition("/")[2][0]
        return Reaction(answer(body=b'{"kind":"%s"}\n' % name.encode(), Connection="close"), "close")

    with serving(tmp_path, react) as server:
        who = server.credentials
        certificate, key = (base64.b64encode(text.encode()).decode() for text in (who.certificate, who.key))
        address = f"https://127.0.0.1:{server.target.port}"
        config, ca = tmp_path / "admin.conf", tmp_path / "ca.crt"
        config.write_text(KUBECONFIG.format(server=address, certificate=certificate, key=key))
        ca.write_text(who.ca)
        script = request_script(queries, kubeconfig=PurePosixPath(config)).replace(str(CA_CERTIFICATE), str(ca))
        done = subprocess.run(["sh"], input=script.encode(), check=False, capture_output=True)
        assert server.connections == len(queries)
    assert [found["kind"] for found in parse_responses(done.stdout)] == ["a", "b", "c"]
