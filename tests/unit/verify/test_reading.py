"""Parsing of command output."""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.model.sections.settings import Timeouts
from kbootstrap.verify.layout import ANYWHERE
from kbootstrap.verify.support.parsers import Listener, differing, flags, listeners
from kbootstrap.verify.support.probes import Probe, failed_targets, script
from tests.support.local_host import shell

SS = """\
LISTEN 0      128         0.0.0.0:22         0.0.0.0:*    users:(("sshd",pid=58,fd=3))
LISTEN 0      4096      127.0.0.1:2381       0.0.0.0:*    users:(("etcd",pid=675,fd=9))
LISTEN 0      4096              *:10250            *:*    users:(("kubelet",pid=1562,fd=13))
LISTEN 0      511            [::]:80            [::]:*
LISTEN 0      511  127.0.0.53%lo:53         0.0.0.0:*
"""


def test_listeners() -> None:
    assert listeners(SS) == [
        Listener(ANYWHERE, 22, "sshd"),
        Listener("127.0.0.1", 2381, "etcd"),
        Listener(ANYWHERE, 10250, "kubelet"),
        Listener(ANYWHERE, 80, ""),
        Listener("127.0.0.53", 53, ""),
    ]


def test_flags() -> None:
    assert flags("/x/kube-apiserver\0--a=1\0--b=x=y\0--a=2\0") == {"a": "2", "b": "x=y"}


@given(st.dictionaries(st.text(), st.sampled_from(["a", "b"])))
def test_differing_values(values: dict[str, str]) -> None:
    wrong = differing(values)
    assert (wrong == {}) == (len(set(values.values())) <= 1)
    assert len(wrong) <= len(values) / 2


def test_probes_are_retried_until_the_deadline() -> None:
    probes = [
        Probe("file", "good", "file:///etc/hostname", ""),
        Probe("file", "it's bad", "file:///nonsense", "x"),
    ]
    text = script(probes, Timeouts()).replace("+ 20 ))", "+ 0 ))", 1)
    output = shell(text).text
    assert failed_targets(probes, "file", output).keys() == {"it's bad"}
    assert "nonsense" in failed_targets(probes, "file", output)["it's bad"]


class Host(BaseHTTPRequestHandler):
    """Responds with the requested hostname."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.headers["Host"].encode())

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


def test_a_probe_may_set_the_host_header() -> None:
    with ThreadingHTTPServer(("127.0.0.1", 0), Host) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/"
        probes = [Probe("name", "its own", url, "127.0.0.1"), Probe("name", "another", url, "a.example", "a.example")]
        assert failed_targets(probes, "name", shell(script(probes, Timeouts())).text) == {}
        server.shutdown()


def test_empty_output_fails_every_probe() -> None:
    probes = [Probe("a", "b", "http://x", "y")]
    assert failed_targets(probes, "a", "") == {"b": "no response"}
    assert failed_targets(probes, "a", "the connection was lost") == {"b": "the connection was lost"}
