"""API requests from a host, with the real curl."""

import base64
import json
import logging
from contextlib import ExitStack
from dataclasses import replace
from itertools import count

import pytest

from kbootstrap.errors import CommandFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.admission import NEW_LEASE
from kbootstrap.facts.kubernetes.api import ResponseTo
from kbootstrap.facts.kubernetes.leases import LeaseAges
from kbootstrap.facts.kubernetes.releases import StatusReleases
from kbootstrap.kube.requests import ADMIN_CONF, TEXT, ApiRequest, change_script, fetch, merge_patch, send
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.transport.log import LOG
from tests.support.local_host import LocalConnection
from tests.support.probes.server import Reaction, answer, serving

pytestmark = pytest.mark.slow

KUBECONFIG = """\
clusters:
- cluster:
    server: "{server}"
users:
- user:
    client-certificate-data: {certificate}
    client-key-data: "{key}\""""
LIST = ApiRequest("/api/v1/nodes")
REFUSED = Reaction(answer("504 Gateway Timeout", b'{"kind":"Status","message":"the value is hunter2"}\n'))
NODES = Reaction(answer(body=b'{"kind":"NodeList","items":[{"kind":"Node","metadata":{}}]}\n'))


class Host(LocalConnection):
    """This machine, with a kubeconfig for a test's server."""

    def run_script(self, script, **more):
        self.ran.append(script)
        for path, local in self.files.items():
            script = script.replace(path, local)
        return super().run_script(script, **more)


@pytest.fixture
def serve(tmp_path):
    """Start a server that reacts with a function, or with each of some reactions and then the last again."""
    with ExitStack() as stack:

        def start(*reactions, react=None):
            numbers = count()
            react = react or (lambda _: reactions[min(next(numbers), len(reactions) - 1)])
            server = stack.enter_context(serving(tmp_path, react))
            who, url = server.credentials, f"https://127.0.0.1:{server.target.port}"
            certificate, key = (base64.b64encode(text.encode()).decode() for text in (who.certificate, who.key))
            (tmp_path / "admin.conf").write_text(KUBECONFIG.format(server=url, certificate=certificate, key=key))
            (tmp_path / "ca.crt").write_text(who.ca)
            (tmp_path / "shm").mkdir()
            files = {ADMIN_CONF: "admin.conf", CA_CERTIFICATE: "ca.crt", "/dev/shm": "shm"}
            return Host(files={str(path): str(tmp_path / name) for path, name in files.items()}), server

        yield start


@pytest.mark.parametrize(
    "first",
    [REFUSED, Reaction(then="close"), *(Reaction(NODES.send[:-missing], "close") for missing in (3, 20, 50))],
    ids=["504", "lost", "cut at the end", "cut in an item", "cut at the start"],
)
def test_a_read_is_repeated(serve, first):
    host, _ = serve(first, NODES)
    [response] = send(host, LIST)
    assert (response.status, response.body["kind"]) == (200, "NodeList")


def test_a_response_that_stays_cut_off_is_a_failure(serve):
    host, server = serve(Reaction(NODES.send[:-20], "close"))
    with pytest.raises(CommandFailed, match="no nodes") as error:
        fetch(host, LIST, "no nodes")
    assert ("20 bytes" in error.value.output, len(server.requests)) == (True, 3)


def test_a_request_that_does_not_repeat_is_sent_once(serve):
    host, _ = serve(REFUSED, NODES)
    assert send(host, replace(LIST, repeats=False))[0].error == "the value is hunter2"


@pytest.mark.parametrize("ends_batch", [True, False])
def test_a_timeout_ends_the_other_requests(serve, ends_batch):
    host, _ = serve(Reaction(then="hang"), NODES)
    first, second = send(host, replace(LIST, seconds=1, repeats=False, ends_batch=ends_batch), LIST)
    assert (first.is_late, second.ok, second.failure) == (True, not ends_batch, first.failure * ends_batch)


def test_without_a_kubeconfig_nothing_is_sent(serve, tmp_path):
    host, _ = serve(NODES)
    (tmp_path / "admin.conf").unlink()
    assert send(host, LIST)[0].failure.endswith("admin.conf cannot be read")
    assert not host.run_script(change_script(replace(LIST, repeats=False))).ok


def test_paths_and_bodies_stay_text_and_leave_no_file(serve, tmp_path):
    host, server = serve(NODES)
    patch = {"note": """$(false) `false` "\\ ' é\n""" * 10_000}
    assert send(host, merge_patch("/a[1-2]{b,c}$HOME'", patch))[0].ok
    [request] = server.requests
    assert (request.path, json.loads(request.body)) == ("/a[1-2]{b,c}$HOME'?pretty=0", patch)
    assert [*(tmp_path / "shm").iterdir()] == []


def test_indented_json_is_parsed(serve):
    host, _ = serve(REFUSED, Reaction(answer(body=json.dumps({"major": "1", "more": [{}]}, indent=2).encode())))
    assert send(host, ApiRequest("/version"))[0].body == {"major": "1", "more": [{}]}


def test_text_is_not_parsed(serve):
    host, _ = serve(Reaction(answer(body=b'first\n{"cut\n')))
    assert send(host, replace(LIST, accept=TEXT))[0].text == 'first\n{"cut'


@pytest.mark.parametrize(("reaction", "succeeds"), [(NODES, True), (REFUSED, False)])
def test_a_change_fails_with_its_request(serve, reaction, succeeds):
    host, _ = serve(reaction)
    script = change_script(replace(merge_patch("/api/v1/nodes/w1", {}), repeats=False))
    assert host.run_script(f"set -eu\n{script}").ok is succeeds


@pytest.mark.parametrize(("reaction", "releases"), [(Reaction(then="hang"), None), (Reaction(answer(body=b"{}")), ())])
def test_status_lists_releases_only_after_a_quick_response(serve, reaction, releases):
    host, server = serve(reaction)
    assert read_facts(host, [StatusReleases(), LeaseAges()])[StatusReleases()] == releases
    assert any("secrets" in request.path for request in server.requests) == (releases is not None)


def test_a_batch_unpacks_the_credentials_once_and_logs_reasons_without_bodies(serve, caplog, monkeypatch):
    host, _ = serve(REFUSED)
    monkeypatch.setattr(LOG, "propagate", True)
    listed = ResponseTo(replace(LIST, repeats=False))
    with caplog.at_level(logging.DEBUG, LOG.name):
        facts = read_facts(host, [listed, NEW_LEASE, LeaseAges()])
    assert (facts.reason(listed), facts.reason(NEW_LEASE)) == ("the value is hunter2", "HTTP 504")
    assert "fact DryRunRequest is unknown: HTTP 504" in caplog.text
    assert host.ran[0].count(f"unpack {ADMIN_CONF}") == 1


def test_remaining_requests_use_a_new_connection_after_a_close(serve):
    """Each connection rereads the client key. Apiservers close one request in a thousand (--goaway-chance)."""

    def react(request):
        return Reaction(answer(body=b'{"kind":"%s"}\n' % request.path[1].encode(), Connection="close"), "close")

    host, server = serve(react=react)
    assert [response.body["kind"] for response in send(host, *(ApiRequest(f"/{name}") for name in "abc"))] == [*"abc"]
    assert server.connections == 3
