"""Classification of request failures. Transparent client retries are not failures."""

import asyncio
import socket
import ssl
import time
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.kube.tls import tls_context
from kbootstrap.probes.http import exchange
from kbootstrap.probes.http.connection import HttpConnection, connect_tcp, open_connection
from kbootstrap.probes.http.exchange import ConnectionPool, Destination, RequestOutcome, send_once
from kbootstrap.probes.spec import Target
from tests.support.probes.server import OK, SHUTTING_DOWN, React, Reaction, Request, Server, answer, serving

TIMEOUT = 10.0
"""A timeout that is long enough for a busy machine."""

SHORT = 0.4
"""The timeout for responses that never come."""

STATUS = b'{"kind": "Status", "message": "etcdserver:\\n leader changed"}'


def way(server: Server) -> Destination:
    credentials = server.credentials
    return Destination(server.target, tls_context(credentials), credentials.server_name)


async def send_new(way: Destination, body: bytes = b"", timeout: float = TIMEOUT) -> RequestOutcome:
    return await send_once(way, way.request("/x", body), time.monotonic() + timeout)


async def kept(way: Destination, times: int = 2, timeout: float = TIMEOUT) -> list[RequestOutcome]:
    """Send requests in sequence on a keep-alive connection."""
    line = ConnectionPool(way)
    outcomes = []
    for _ in range(times):
        outcomes.append(await line.send(way.request("/x", keep=True), time.monotonic() + timeout))
        await asyncio.sleep(0.05)
    line.close()
    return outcomes


def once(react: Reaction, *, on: int = 0) -> React:
    """A server that misbehaves for request number `on` of its first connection only."""
    return lambda request: react if (request.connection, request.number) == (0, on) else OK


def test_a_successful_response(tmp_path: Path) -> None:
    with serving(tmp_path) as server:
        assert asyncio.run(send_new(way(server))) == RequestOutcome(body=b"{}")
        assert asyncio.run(send_new(way(server), b'{"a": 1}')) == RequestOutcome(body=b"{}")
    assert [(request.connection, request.method, request.body) for request in server.requests] == [
        (0, "GET", b""),
        (1, "POST", b'{"a": 1}'),
    ]


@pytest.mark.parametrize(
    ("reaction", "reason", "maybe"),
    [
        (Reaction(answer("500 Oops", STATUS)), "status 500: etcdserver: leader changed", True),
        (Reaction(answer("503 No", b"no upstream\n")), "status 503: no upstream", True),
        (Reaction(answer("403 No", b"")), "status 403", False),
        (Reaction(answer("302 Elsewhere", b"")), "status 302", False),
        (Reaction(answer("409 Conflict", b"")), "status 409", False),
        (SHUTTING_DOWN, "status 429: {}", False),
        (Reaction(then="close"), "closed by the server, without a response", True),
        (Reaction(b"HTTP/1.1 2", "close"), "closed by the server, in the middle of a response", True),
        (Reaction(answer()[:-1], "close"), "closed by the server, in the middle of a response", True),
        (Reaction(then="reset"), "connection reset by peer, without a response", True),
        (Reaction(b"SSH-2.0\r\n\r\n", "hang"), "not an HTTP response: 'SSH-2.0', in the middle of a response", True),
        (Reaction(then="hang"), "no response", True),
    ],
)
def test_on_a_new_connection_everything_else_is_a_failure(
    tmp_path: Path, reaction: Reaction, reason: str, maybe: bool
) -> None:
    with serving(tmp_path, lambda _: reaction) as server:
        outcome = asyncio.run(send_new(way(server), timeout=SHORT if reason == "no response" else TIMEOUT))
    assert outcome.error.startswith(reason)
    assert (outcome.maybe_executed, outcome.retry_reason) == (maybe, "")


def test_connection_refused() -> None:
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    outcome = asyncio.run(send_new(Destination(Target("127.0.0.1", port, "w1"))))
    assert outcome == RequestOutcome("w1: connection refused", maybe_executed=False)


def test_a_stalled_handshake_differs_from_a_connect_timeout(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as silent, serving(tmp_path) as server:
        target = Target("127.0.0.1", silent.getsockname()[1])
        there = Destination(target, way(server).tls, "127.0.0.1")
        assert asyncio.run(send_new(there, timeout=SHORT)) == RequestOutcome("connected, no TLS handshake")
        # The backlog is full, so the SYN gets no reply.
        fillers = [socket.socket() for _ in range(4)]
        for filler in fillers:
            filler.setblocking(False)
            filler.connect_ex((target.host, target.port))
        assert asyncio.run(send_new(there, timeout=SHORT)) == RequestOutcome("no connection")
        for filler in fillers:
            filler.close()


def test_a_certificate_for_another_name(tmp_path: Path) -> None:
    with serving(tmp_path, names=[IPv4Address("127.0.0.9")]) as server:
        outcome = asyncio.run(send_new(way(server)))
    assert outcome.error.startswith(
        "connected, then in the TLS handshake: its certificate is rejected: IP address mism"
    )
    assert not outcome.maybe_executed


def test_a_server_without_tls(tmp_path: Path) -> None:
    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(65536)  # closing with an unread ClientHello would reset the connection
        writer.write(b"220 ready\r\n")
        writer.close()  # the server waits for its connections when it stops

    async def ask(tls: ssl.SSLContext) -> RequestOutcome:
        async with await asyncio.start_server(greet, "127.0.0.1", 0) as mail:
            return await send_new(Destination(Target("127.0.0.1", mail.sockets[0].getsockname()[1]), tls, "127.0.0.1"))

    with serving(tmp_path) as secure:
        outcome = asyncio.run(ask(tls_context(secure.credentials)))
    assert outcome.error == "connected, then in the TLS handshake: TLS failed: wrong version number"


def test_a_connection_is_reused(tmp_path: Path) -> None:
    with serving(tmp_path) as server:
        assert asyncio.run(kept(way(server), 5)) == [RequestOutcome(body=b"{}")] * 5
    assert server.connections == 1


@pytest.mark.parametrize(
    ("reaction", "reason"),
    [
        (SHUTTING_DOWN, "status 429: {}"),
        (Reaction(then="close"), "closed by the server, without a response"),
        (Reaction(then="reset"), "connection reset by peer, without a response"),
    ],
)
def test_a_request_is_retried_when_the_server_closes_the_connection(
    tmp_path: Path, reaction: Reaction, reason: str
) -> None:
    with serving(tmp_path, once(reaction, on=1)) as server:
        assert asyncio.run(kept(way(server), 3)) == [
            RequestOutcome(body=b"{}"),
            RequestOutcome(retry_reason=reason, body=b"{}"),
            RequestOutcome(body=b"{}"),
        ]
    assert server.connections == 2


@pytest.mark.parametrize(
    ("reaction", "reason"),
    [
        (Reaction(answer("429 Too Many Requests", Retry_After="1")), "status 429: {}"),  # overload, not a shutdown
        (Reaction(answer("500 Oops", b"")), "status 500"),
        (Reaction(b"HTTP/1.1 200 OK\r\n", "close"), "closed by the server, in the middle of a response"),
        (Reaction(then="hang"), "no response"),
    ],
)
def test_other_failures_on_a_reused_connection_are_not_retried(tmp_path: Path, reaction: Reaction, reason: str) -> None:
    with serving(tmp_path, once(reaction, on=1)) as server:
        timeout = SHORT if reason == "no response" else TIMEOUT
        first, second, third = asyncio.run(kept(way(server), 3, timeout))
    assert (first.error, second.error, second.retry_reason, third.error) == ("", reason, "", "")


def test_the_first_request_on_a_connection_is_not_retried(tmp_path: Path) -> None:
    with serving(tmp_path, once(SHUTTING_DOWN)) as server:
        assert [outcome.error for outcome in asyncio.run(kept(way(server)))] == ["status 429: {}", ""]


def test_a_request_is_retried_only_once(tmp_path: Path) -> None:
    with serving(
        tmp_path, lambda request: OK if (request.connection, request.number) == (0, 0) else SHUTTING_DOWN
    ) as server:
        second = asyncio.run(kept(way(server)))[1]
    assert (second.error, second.retry_reason) == ("status 429: {}", "status 429: {}")
    assert server.connections == 2


def test_an_idle_connection_that_the_server_closes_is_reopened_silently(tmp_path: Path) -> None:
    with serving(tmp_path, once(Reaction(answer(Connection="close"), "close"))) as server:
        assert asyncio.run(kept(way(server), 2)) == [RequestOutcome(body=b"{}")] * 2
    assert server.connections == 2


def test_a_write_executed_before_its_retry_is_acknowledged(tmp_path: Path) -> None:
    created: set[bytes] = set()

    def react(request: Request) -> Reaction:
        if request.body in created:
            return Reaction(answer("409 Conflict"))
        created.add(request.body)
        return Reaction(then="reset") if request.body == b"b" else OK

    async def write() -> list[RequestOutcome]:
        line = ConnectionPool(way(server))
        return [
            await line.send(line._way.request("/x", body, keep=True), time.monotonic() + TIMEOUT)
            for body in (b"a", b"b")
        ]

    with serving(tmp_path, react) as server:
        assert asyncio.run(write()) == [
            RequestOutcome(body=b"{}"),
            RequestOutcome(retry_reason="connection reset by peer, without a response"),
        ]


def test_a_write_whose_retry_fails_may_have_been_executed(tmp_path: Path) -> None:
    async def write(server: Server) -> RequestOutcome:
        line = ConnectionPool(way(server))
        await line.send(line._way.request("/x", b"a", keep=True), time.monotonic() + TIMEOUT)
        server.listener.shutdown(socket.SHUT_RDWR)
        return await line.send(line._way.request("/x", b"b", keep=True), time.monotonic() + TIMEOUT)

    with serving(tmp_path, once(Reaction(then="reset"), on=1)) as server:
        outcome = asyncio.run(write(server))
    assert outcome.error
    assert outcome.maybe_executed


def test_a_late_response_blocks_no_other_request(tmp_path: Path) -> None:
    async def ask() -> list[RequestOutcome]:
        line = ConnectionPool(way(server))

        async def within(timeout: float) -> RequestOutcome:
            return await line.send(line._way.request("/x", keep=True), time.monotonic() + timeout)

        first = await within(TIMEOUT)
        return [first, *await asyncio.gather(within(SHORT), within(TIMEOUT)), await within(TIMEOUT)]

    with serving(tmp_path, once(Reaction(then="hang"), on=1)) as server:
        good = RequestOutcome(body=b"{}")
        assert asyncio.run(ask()) == [good, RequestOutcome("no response", maybe_executed=True), good, good]
    assert [request.connection for request in server.requests] == [0, 0, 1, 1]


async def in_pairs(way: Destination, times: int, pause: float = 0.0) -> None:
    line = ConnectionPool(way)
    for _ in range(times):
        asks = (line.send(way.request("/x", keep=True), time.monotonic() + TIMEOUT) for _ in range(2))
        assert await asyncio.gather(*asks) == [RequestOutcome(body=b"{}")] * 2
        await asyncio.sleep(pause)


def test_a_slow_cluster_is_not_burdened_with_new_connections(tmp_path: Path) -> None:
    with serving(tmp_path, lambda _: Reaction(answer(), after=0.1)) as server:
        asyncio.run(in_pairs(way(server), 3))
    assert server.connections == 2


def test_concurrent_handshakes_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    at_once, most = 0, 0

    async def slowly(*args: Any) -> HttpConnection:
        nonlocal at_once, most
        at_once += 1
        most = max(most, at_once)
        await asyncio.sleep(0.1)
        at_once -= 1
        return await open_connection(*args)

    async def ask(way: Destination, times: int) -> list[RequestOutcome]:
        line = ConnectionPool(way)
        deadline = time.monotonic() + TIMEOUT
        return await asyncio.gather(*(line.send(way.request("/x", keep=True), deadline) for _ in range(times)))

    monkeypatch.setattr(exchange, "open_connection", slowly)
    with serving(tmp_path) as server:
        assert asyncio.run(ask(way(server), 20)) == [RequestOutcome(body=b"{}")] * 20
    assert most == exchange.MAX_HANDSHAKES
    lines = {request.connection for request in server.requests}
    assert len(lines) < 20, "who waited took a connection that was idle"


def test_stuck_handshakes_do_not_hide_that_another_server_has_taken_over(tmp_path, monkeypatch):
    is_frozen = True

    async def opening(*args):
        if is_frozen:
            await asyncio.sleep(60)
        return await open_connection(*args)

    async def ask(way):
        nonlocal is_frozen
        line, request = ConnectionPool(way), way.request("/x", keep=True)
        stuck = [asyncio.create_task(line.send(request, time.monotonic() + 60)) for _ in range(10)]
        await asyncio.sleep(exchange.STUCK_SECONDS + 0.5)
        is_frozen = False
        outcome = await line.send(request, time.monotonic() + TIMEOUT)
        for task in stuck:
            task.cancel()
        return outcome

    monkeypatch.setattr(exchange, "open_connection", opening)
    with serving(tmp_path) as server:
        assert asyncio.run(ask(way(server))) == RequestOutcome(body=b"{}")


def test_waiting_for_a_handshake_slot_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def never(*_: Any) -> HttpConnection:
        await asyncio.sleep(60)
        raise AssertionError

    async def ask(way: Destination) -> list[RequestOutcome]:
        line = ConnectionPool(way)
        deadline = time.monotonic() + SHORT
        return await asyncio.gather(*(line.send(way.request("/x", keep=True), deadline) for _ in range(6)))

    monkeypatch.setattr(exchange, "open_connection", never)
    with serving(tmp_path) as server:
        assert asyncio.run(ask(way(server))) == [RequestOutcome("connected, no TLS handshake")] * 6


def test_an_unused_spare_connection_is_closed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchange, "SPARE_SECONDS", 0.05)
    with serving(tmp_path, lambda _: Reaction(answer(), after=0.1)) as server:
        asyncio.run(in_pairs(way(server), 3, pause=0.1))
    assert server.connections == 4  # two, and a second one every time after that


def test_an_unsolicited_response_closes_the_connection(tmp_path: Path) -> None:
    with serving(tmp_path, once(Reaction(answer() * 2))) as server:
        assert asyncio.run(kept(way(server), 2)) == [RequestOutcome(body=b"{}")] * 2
    assert server.connections == 2


def test_an_abandoned_handshake_does_not_affect_the_next_connection(tmp_path: Path) -> None:
    """The next connection reuses its file descriptor, which asyncio must no longer associate with it."""

    async def race(way: Destination) -> None:
        for tenths in range(200):
            plug = await connect_tcp(way.target)
            try:
                async with asyncio.timeout(tenths % 100 / 10_000):
                    (await open_connection(plug, way.tls, way.server_name)).close()
            except TimeoutError:
                pass

    with serving(tmp_path) as server:
        asyncio.run(race(way(server)))
