"""The agent's zipapp with a real nginx in front of three TLS servers."""

import os
import re
import signal
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from kbootstrap.agent.endpoint.config import LIST, Config
from kbootstrap.agent.endpoint.service import service_rules
from kbootstrap.agent.fitness import config as fitness
from kbootstrap.components.endpoint.health import Servers
from kbootstrap.components.endpoint.nginx import NginxConfig
from kbootstrap.components.service import NGINX
from kbootstrap.distros.debian import DEBIAN
from kbootstrap.render.renderer import render
from tests.support.agent_servers import Server, install
from tests.support.contracts.proxies import STREAM
from tests.support.ssh.server import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(
    os.getuid() != 0 or not Path(STREAM).exists(), reason="needs root and nginx's stream module"
)

A, B, C = "127.18.0.11", "127.18.0.12", "127.18.0.13"


class Proxy:
    def __init__(self, directory, stack):
        self.directory, self.stack, self.port = directory, stack, free_port()
        self.servers = {address: stack.enter_context(Server(directory, address)) for address in (A, B, C)}
        self.list_servers(A, B, C)
        self.alive, user = f"127.0.0.1:{free_port()}", DEBIAN.nginx_user
        nginx = NginxConfig(
            (f"127.0.0.1:{self.port}",),
            self.alive,
            1024,
            512,
            STREAM,
            user,
            runtime=directory,
            list=directory / LIST,
        )
        (directory / "nginx.conf").write_bytes(render("nginx/nginx.conf.j2", nginx))
        self.config = Config(*(str(directory / name) for name in ("servers", "", "ca.crt", "nginx.pid")), user)
        self.command = install(directory, "endpoint", self.config)
        assert self.run("list") == (0, "")
        self.nginx = self.start(NGINX, "-c", directory / "nginx.conf", "-g", "daemon off;")
        until((directory / "nginx.pid").exists)

    def list_servers(self, *addresses):
        servers = Servers(tuple(self.servers[address].netloc for address in addresses))
        (self.directory / "servers").write_bytes(render("nginx/servers.conf.j2", servers))

    def start(self, *command, **options):
        log = self.stack.enter_context((self.directory / "log").open("a"))
        process = self.stack.enter_context(subprocess.Popen(command, stdout=log, start_new_session=True, **options))
        self.stack.callback(lambda: process.poll() is None and os.killpg(process.pid, signal.SIGKILL))
        return process

    def logged(self, text):
        until(lambda: text in (self.directory / "log").read_text())

    def run(self, *arguments):
        done = subprocess.run([*self.command, *arguments], capture_output=True, text=True, check=False)
        return done.returncode, (done.stdout + done.stderr).strip()

    def shown(self):
        return {row[0]: row[1:] for row in (line.split("\t") for line in self.run("show")[1].splitlines())}

    def connect(self, netloc=None):
        context = ssl._create_unverified_context()
        return closing(HTTPSConnection(netloc or f"127.0.0.1:{self.port}", timeout=30, context=context))

    def open_to(self, address):
        connections = (self.stack.enter_context(self.connect()) for _ in range(9))
        return next(connection for connection in connections if ask(connection) == address)

    def used(self):
        with ExitStack() as stack:
            return {ask(stack.enter_context(self.connect())) for _ in range(6)}


def ask(connection):
    connection.request("GET", "/")
    response = connection.getresponse()
    return response.read().decode().strip("\0") or response.status


@pytest.fixture
def proxy(tmp_path):
    with ExitStack() as stack:
        yield Proxy(tmp_path, stack)


def test_out_and_in_are_in_effect_when_they_return_and_break_no_connection(proxy):
    kept = proxy.open_to(B)
    assert proxy.run("out", B, "600") == (0, f"{B} is out, for 600 s at the most")
    assert (proxy.used(), ask(kept)) == ({A, C}, B)
    state, reason, since = proxy.shown()[B]
    assert state == "out" and re.fullmatch(r"planned, for \d+ s more; not checked yet", reason)
    assert (proxy.run("out", B, "900")[0], proxy.run("reload")[0], proxy.shown()[B][2]) == (0, 0, since)
    assert proxy.used() == {A, C}
    with ThreadPoolExecutor() as pool:
        returning = pool.submit(proxy.run, "in", B, "60")
        while not returning.done():
            assert proxy.used() >= {A, C}
    assert (returning.result(), proxy.used()) == ((0, f"{B} is in"), {A, B, C})
    proxy.list_servers(A, B)
    assert (proxy.run("reload"), proxy.used()) == ((0, ""), {A, B})


def test_concurrent_commands_leave_one_apiserver_in(proxy):
    with ThreadPoolExecutor() as pool:
        assert sorted(pool.map(lambda address: proxy.run("out", address, "600")[0], (A, B, C))) == [0, 0, 1]
    assert len(proxy.used()) == 1


def test_an_unready_apiserver_neither_returns_nor_replaces_another(proxy):
    proxy.run("out", A, "600")
    proxy.servers[A].status = proxy.servers[C].status = 500
    refusal = f"kube-endpoint: {B} stays in: no other apiserver is in and ready ({C}: /readyz says 500)"
    assert proxy.run("out", B, "60") == (1, refusal)
    assert f"{A} is not in: no 3 consecutive successful checks within 1 s" in proxy.run("in", A, "1")[1]
    assert proxy.shown()[A][0] == "unready"


def test_out_fails_if_nginx_does_not_reload(proxy, tmp_path):
    proxy.used()
    (tmp_path / "nginx.conf").write_text("typo")
    install(tmp_path, "endpoint", proxy.config._replace(scale=0.4))
    assert "stays in: nginx has not started new workers" in proxy.run("out", B, "60")[1]
    assert (proxy.shown()[B][0], proxy.used()) == ("in", {A, B, C})


def test_wrong_arguments_and_files(proxy, tmp_path):
    for arguments in ((), ("out", A), ("out", A, "0"), ("in", A, "x"), ("watch", "0"), ("show", "x")):
        assert proxy.run(*arguments)[0] == 2
    assert "is not an apiserver of this cluster" in proxy.run("out", "127.18.0.99", "60")[1]
    for name in ("servers", "endpoint.json"):
        (tmp_path / name).write_text("")
        assert re.fullmatch(f".*{name}.*`kbootstrap up` restores .*", proxy.run("show")[1])


def test_a_slow_apiserver_keeps_its_connections_and_a_failing_one_loses_those_of_nginx(proxy, tmp_path):
    slow, failing = proxy.open_to(B), proxy.open_to(C)
    direct = proxy.stack.enter_context(proxy.connect(proxy.servers[C].netloc))
    ask(direct)
    proxy.servers[B].handshake_delay, proxy.servers[C].status = 1.3, 500
    proxy.start(*proxy.command, "watch", "1")
    proxy.logged(f"{A} is ready")
    (tmp_path / "agent.pyz").unlink()  # it has imported everything
    proxy.logged(f"{B} is unready: the TLS handshake timed out")
    proxy.logged(f"{C} does not recover, connections ended: ")
    until(lambda: proxy.used() == {A})
    assert (ask(slow), ask(direct)) == (B, 500)
    with pytest.raises(OSError):
        ask(failing)
    proxy.servers[B].handshake_delay, proxy.servers[C].status = 0, 200
    proxy.logged(f"{C} is ready")
    until(lambda: proxy.used() == {A, B, C})


def test_the_watcher_notifies_systemd_and_ends_an_expired_maintenance(proxy, tmp_path):
    proxy.run("out", B, "1")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{tmp_path.name}{os.getpid()}")
        systemd.settimeout(60)
        proxy.start(*proxy.command, "watch", "1", env={"NOTIFY_SOCKET": f"@{tmp_path.name}{os.getpid()}"})
        assert systemd.recv(99) == b"READY=1"
    proxy.logged("its marker has expired")
    until(lambda: proxy.used() == {A, B, C})


def test_the_fitness_follows_the_proxy_and_the_apiserver(proxy, tmp_path):
    server, booting = proxy.servers[A], f"127.0.0.1:{free_port()}"
    config = fitness.Config(str(tmp_path), proxy.config.ca, [proxy.alive], server.netloc, [booting])
    proxy.command = install(tmp_path, "fitness", config)
    assert [proxy.run(name) for name in (fitness.ALIVE, fitness.USEFUL, fitness.OTHERS)] == [(0, "")] * 3
    proxy.start(*proxy.command, "watch")
    proxy.nginx.terminate()
    server.status = 500
    assert proxy.run(fitness.ALIVE, "60") == (1, "kube-fitness: Connection refused")
    proxy.logged("proxy_useful fails: /readyz says 500")
    server.status = 200
    proxy.logged("proxy_useful passes")
    assert [(path.name, path.read_text()) for path in tmp_path.glob("*_*")] == [(fitness.ALIVE, "1\n")]


def test_the_rules_of_the_service_avoid_an_excluded_apiserver_and_expire():
    def loaded(*steps):
        rules = "".join(service_rules(["10.96.0.1"], dict.fromkeys((A, B, C), "6443"), *step) for step in steps)
        load = ["unshare", "--net", "sh", "-c", "nft --file - && nft list ruleset"]
        return subprocess.check_output(load, input=rules, text=True)

    excluded = loaded(([A, C], []))
    assert f"mod 2 map {{ 0 : {A}, 1 : {C} }}" in excluded and "timeout 1m" in excluded and "reject" not in excluded
    assert f"ip daddr {B} tcp dport 6443 reject" in loaded(([A, C], [B]))
    assert loaded(([A, C], [B]), ([A, B, C], [])) == ""
