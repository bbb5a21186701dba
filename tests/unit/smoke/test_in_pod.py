"""The probes that run in a pod's network, against servers on loopback."""

import json
import socket
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from kbootstrap.smoke import in_pod
from kbootstrap.waiting import poll


@contextmanager
def name_server(code, answers):
    with socket.socket(type=socket.SOCK_DGRAM) as server, ThreadPoolExecutor(1) as pool:
        server.bind(("127.0.0.1", 0))
        server.settimeout(30)
        pool.submit(
            lambda: server.sendto(struct.pack("!6H", 1, 0x8180 | code, 1, answers, 0, 0), server.recvfrom(512)[1])
        )
        yield server.getsockname()


@pytest.mark.parametrize(
    ("code", "answers", "error"), [(0, 1, ""), (0, 0, "no address"), (2, 0, "SERVFAIL"), (3, 0, "NXDOMAIN")]
)
def test_a_query_reports_the_response_code(code, answers, error):
    with name_server(code, answers) as address:
        assert in_pod.query(None, *address, "kubernetes.default.svc.cluster.local") == error


@pytest.mark.parametrize(
    ("domain", "error"),
    [("cluster.local", ""), ("wrong", "its name server 10.96.0.10 answers NXDOMAIN for kubernetes.default.svc.wrong")],
)
def test_a_name_is_resolved_with_the_search_list_of_the_pod(tmp_path, monkeypatch, domain, error):
    (tmp_path / "root/etc").mkdir(parents=True)
    (tmp_path / "root/etc/resolv.conf").write_text(
        f"search kube-system.svc.{domain} svc.{domain}\nnameserver 10.96.0.10\n"
    )
    known = "kubernetes.default.svc.cluster.local"
    monkeypatch.setattr(in_pod, "query", lambda *asked: "" if asked[-1] == known else in_pod.NXDOMAIN)
    assert in_pod.resolve(tmp_path, "kubernetes.default") == error


@pytest.mark.slow
def test_the_listener_echoes_its_token_and_ends_with_the_pod(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    program, process = tmp_path / "in_pod.py", tmp_path / "process"
    program.write_text(Path(in_pod.__file__).read_text().replace("PORT = 8080", f"PORT = {port}"))
    process.mkdir()

    def run(token, *expected):
        probes = json.dumps([("echo", "127.0.0.1", one, 32768) for one in expected])
        command = (sys.executable, "-I", "-S", program, process, "20", token, probes)
        return json.loads(subprocess.run(command, capture_output=True, check=True, timeout=60).stdout)

    try:
        assert run("ours", "ours", "theirs") == run("ours", "ours", "theirs") == ["", "another server has responded"]
    finally:
        process.rmdir()
    assert poll(lambda: run("", "ours") == ["Connection refused"], 30, 0.2)
