"""Probes from a pod: the real relay and prober, with a network namespace as the pod."""

import shlex
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
from pydantic import ValidationError

from kbootstrap.errors import Unreachable
from kbootstrap.events import PhaseStarted
from kbootstrap.kube.tls import Credentials
from kbootstrap.model.sections.drills import Drills, ProbedUrl
from kbootstrap.probes.application import Application, ProbeNamespace
from kbootstrap.probes.cluster import applications, pod, reboots
from kbootstrap.probes.cluster.routes import Routes
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.reports.page import html
from kbootstrap.probes.reports.report import Report
from kbootstrap.probes.samples import Samples, relayed_tracks
from kbootstrap.probes.spec import Target
from tests.support.drills.stage import VIP, observation, track

SERVERS = r"""
import http.server, socket, ssl, sys, threading
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
web, api = (http.server.HTTPServer(("127.0.0.9", port), Handler) for port in (80, 443))
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("crt", "key")
api.socket = tls.wrap_socket(api.socket, server_side=True)
dns = socket.socket(type=socket.SOCK_DGRAM)
dns.bind(("127.0.0.10", 53))
def resolve():
    while True:
        query, peer = dns.recvfrom(512)
        known = query.endswith(b"\7default\3svc\7cluster\5local\0\0\1\0\1")
        answer = b"\xc0\x0c\0\1\0\1\0\0\0\n\0\4\x7f\0\0\x09"
        dns.sendto(query[:3] + bytes([128 if known else 131]) + query[4:] + answer * known, peer)
for serve in (web.serve_forever, api.serve_forever, resolve):
    threading.Thread(target=serve, daemon=True).start()
print(flush=True)
input()
web.shutdown()
web.server_close()
sys.stdin.read()
"""
POD = f"""set -e
ip link set lo up
echo nameserver 127.0.0.10 >resolv.conf
mount --bind resolv.conf /etc/resolv.conf
openssl req -x509 -newkey ed25519 -nodes -subj /CN=api -keyout key -out crt
exec {sys.executable} -c {shlex.quote(SERVERS)}
"""
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


def deployed(lines, **urls):
    @contextmanager
    def hold(command):
        with subprocess.Popen(["sh", "-c", command], **PIPES) as process:
            lines.append(process.stdout.readline().strip())
            yield lines[-1]

    def get(path):
        containers = [{"name": "client", "containerID": "containerd://no-such-container"}]
        status = {"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": containers}
        spec = {"clusterIP": "127.0.0.9", "ports": [{"port": 443 if "kubernetes" in path else 80}]}
        return {"items": [{"metadata": {}, "status": status}] * 3, "spec": spec}

    drills = Drills(urls={name: ProbedUrl(url=url, budget_seconds=0) for name, url in urls.items()})
    cluster = replace(VIP, settings=VIP.settings.model_copy(update={"drills": drills}))
    api = SimpleNamespace(get=get, apply=lambda *_: {}, access=SimpleNamespace(credentials=Credentials("api", "")))
    routes = Routes(cluster, {"w1": SimpleNamespace(hold=hold)}, "", ExitStack())
    return pod.Deployed(routes, Target("127.0.0.1", 1), api, Application("image"), ProbeNamespace("probe", 0))


def test_requests_come_from_the_pods_network(tmp_path, monkeypatch):
    if subprocess.run("unshare --net --mount true", shell=True, check=False).returncode:
        pytest.skip("needs namespaces")
    monkeypatch.setattr(applications, "STARTING_SECONDS", 0)
    monkeypatch.setattr(Routes, "open_isolated", lambda _self, _host, remotes: [port for _, port in remotes])
    lines, events, recording = [], [], Recording(())
    site = deployed(lines, shop="http://shop.default.svc/?a=$(b)", typo="http://shop.other.svc")
    with subprocess.Popen(["unshare", "--net", "--mount", "sh", "-c", POD], cwd=tmp_path, **PIPES) as process:
        assert process.stdout.readline()
        monkeypatch.setattr(pod, "find_container", lambda _id: f"process=/proc/{process.pid}\n")
        with pod.probe_from_pod(site, "w1", pod.PodPace(5), recording, events.append):
            assert events[0].text == "url.typo is not probed: status 502: DNS: no such name"
            print(file=process.stdin, flush=True)
            deadline = time.monotonic() + 20
            while sum(len(one.failures) > 1 for one in recording.pod_tracks()) < 2 and time.monotonic() < deadline:
                time.sleep(0.2)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", int(lines[0].split()[0])))
    report = Report.of("Patching", (), recording.observation())
    failed = {one.name: bool(one.failed) for one in report.summary.probes}
    assert failed == {"pod-dns": False, "pod-service": True, "pod-api": False, "url.shop": True}
    assert [problem.partition(":")[0] for problem in report.summary.problems] == ["url.shop"]
    assert b"Connection refused" in html(report)


def test_a_relay_that_does_not_start_is_a_warning():
    events, recording = [], Recording(())
    with pod.probe_from_pod(deployed([]), "w1", pod.PodPace(), recording, events.append):
        assert not recording.from_pods
    assert [(one.level, "container has no process" in one.text) for one in events] == [("warning", True)]


def test_failures_of_the_relay_do_not_count():
    run = Samples([track("pod-relay", [1, 2, 4], [3, 5]), track("pod-dns", [1], [2, 3, 4.5])])
    [joined] = relayed_tracks([run], 0, 10)
    assert [one.began for one in joined.failures] == [2]


def test_failures_in_a_pod_do_not_fail_a_rollout():
    report = Report.of("", (), observation(track("pod-api", [1, 3, 9], [2]), unclear="busy"))
    assert report.summary.unnoticed
    assert report.verdict.startswith("1 of 4 requests failed")


@pytest.mark.parametrize(
    "url", ["shop", "ftp://a", "http://", "http://u:p@a", "http://a:x", "http://a/b c", "http://a\n", "https://a..b"]
)
def test_invalid_urls(url):
    with pytest.raises(ValidationError, match="HTTP or HTTPS URL"):
        ProbedUrl(url=url, budget_seconds=1)


@pytest.mark.parametrize(
    ("drained", "starts", "expected"),
    [
        ("cp1 w1", True, "+w1 w1 cp1 -w1 +cp1 w1 -cp1"),
        ("w1", True, "+cp1 w1 w1 -cp1"),
        ("cp1 w1", False, "warning w1 cp1 w1"),
    ],
)
def test_probes_leave_a_node_before_it_reboots(drained, starts, expected, monkeypatch):
    log = []

    @contextmanager
    def probe(_deployed, node, _pace, recording, _emit):
        if not starts:
            raise Unreachable("no API")
        recording.from_pods.append(Recording(()))
        log.append(f"+{node}")
        yield
        log.append(f"-{node}")

    def emit(event):
        log.append(event.host or event.level)

    monkeypatch.setattr(reboots, "probe_from_pod", probe)
    monkeypatch.setattr(reboots, "deploy_application", lambda *_: None)
    monkeypatch.setattr(reboots, "drained_nodes", lambda _: [{name} for name in drained.split()])
    plan = SimpleNamespace(playbook=SimpleNamespace(phases=[SimpleNamespace(phase="patch", rolling=True)]))
    with reboots.probe_across_reboots(VIP, {"cp1": None, "w1": None}, plan, Recording(()), emit) as sink:
        sink(PhaseStarted("returns", "w1"))
        for name in drained.split():
            sink(PhaseStarted("patch", name))
    assert " ".join(log) == expected
