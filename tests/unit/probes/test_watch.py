"""A watch records interruptions and resumes after them, against a real server that simulates faults."""

import asyncio
import json
from collections.abc import Awaitable, Callable

import pytest

from kbootstrap.probes.http.exchange import Destination
from kbootstrap.probes.http.watch import Watcher
from kbootstrap.probes.spec import Target

HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"

Serve = Callable[[int, str, asyncio.StreamWriter], Awaitable[None]]


def event(name: str, version: int, kind: str = "ADDED") -> bytes:
    body = {"type": kind, "object": {"metadata": {"name": name, "resourceVersion": str(version)}}}
    return chunk(json.dumps(body).encode() + b"\n")


def listed(version: int, *names: str) -> bytes:
    body = {"metadata": {"resourceVersion": str(version)}, "items": [{"metadata": {"name": name}} for name in names]}
    data = json.dumps(body).encode()
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(data), data)


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


def watch(serve: Serve, *, until: int, timeout: float = 5.0) -> tuple[list[str], list[str], list[str]]:
    """Run a watch up to a number of events; return the names, the interruption reasons and the requests.

    The first list is empty, of version 0; `serve` answers everything after it, and counts from one.
    """
    seen: list[str] = []
    cuts: list[str] = []
    requests: list[str] = []

    async def run() -> None:
        enough = asyncio.Event()

        async def client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            requests.append((await reader.readuntil(b"\r\n\r\n")).split()[1].decode())
            if len(requests) == 1:
                await _send(writer, listed(0))
            else:
                await serve(len(requests) - 1, requests[-1], writer)

        def note(_at: float, name: str) -> None:
            seen.append(name)
            if len(seen) >= until:
                enough.set()

        server = await asyncio.start_server(client, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        way = Destination(Target("127.0.0.1", port))
        task = asyncio.create_task(Watcher(way, "/objects", timeout, note, lambda _at, why: cuts.append(why)).run())
        await asyncio.wait_for(enough.wait(), 20)
        task.cancel()
        server.close()

    asyncio.run(run())
    assert requests[0] == "/objects"
    return seen, cuts, requests[1:]


async def _send(writer: asyncio.StreamWriter, *parts: bytes) -> None:
    writer.write(b"".join(parts))
    await writer.drain()


def test_events_are_reported_as_they_arrive() -> None:
    async def serve(_number: int, _path: str, writer: asyncio.StreamWriter) -> None:
        await _send(writer, HEAD, event("a", 1), event("a", 2, "MODIFIED"))
        for part in (event("b", 3)[:7], event("b", 3)[7:]):  # in two pieces
            await _send(writer, part)
            await asyncio.sleep(0.05)

    assert watch(serve, until=2) == (["a", "b"], [], ["/objects?watch=1&resourceVersion=0"])


def test_an_event_in_two_chunks_and_two_events_in_one() -> None:
    one, other = (event(name, 1).split(b"\r\n")[1] for name in ("a", "b"))

    async def serve(_number: int, _path: str, writer: asyncio.StreamWriter) -> None:
        await _send(writer, HEAD, chunk(one[:9]), chunk(one[9:] + other + other[:5]), chunk(other[5:]))

    assert watch(serve, until=3)[:2] == (["a", "b", "b"], [])


def test_the_watch_resumes_after_the_last_event() -> None:
    async def serve(number: int, _path: str, writer: asyncio.StreamWriter) -> None:
        await _send(writer, HEAD, event(f"n{number}", number))
        writer.close()

    seen, cuts, requests = watch(serve, until=3)
    assert seen == ["n1", "n2", "n3"]
    assert cuts[:2] == ["closed by the server"] * 2
    assert requests[1:] == ["/objects?watch=1&resourceVersion=1", "/objects?watch=1&resourceVersion=2"]


def test_an_unresponsive_server_times_out() -> None:
    writers = []  # newer versions of Python close a writer that is no longer referenced

    async def serve(number: int, _path: str, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        await _send(writer, HEAD, event(f"n{number}", number))

    seen, cuts, _ = watch(serve, until=2, timeout=0.2)
    assert (seen, cuts[0]) == (["n1", "n2"], "timed out")


@pytest.mark.parametrize(
    "answer",
    [b"HTTP/1.1 410 Gone\r\n\r\n", HEAD + chunk(b'{"type": "ERROR", "object": {"code": 410}}\n')],
    ids=["at once", "as an event"],
)
def test_an_expired_version_causes_a_new_list(answer: bytes) -> None:
    """A list has one version for all objects, whereas the initial events of a watch are unordered."""
    answers = {1: HEAD + event("n1", 1), 2: answer, 3: listed(9, "n1", "n7", "n5"), 4: HEAD + event("n10", 10)}

    async def serve(number: int, _path: str, writer: asyncio.StreamWriter) -> None:
        await _send(writer, answers[number])
        if number < len(answers):
            writer.close()

    seen, cuts, requests = watch(serve, until=5)
    assert seen == ["n1", "n1", "n7", "n5", "n10"]
    assert cuts == ["closed by the server", "status 410"]
    assert requests[1:] == ["/objects?watch=1&resourceVersion=1", "/objects", "/objects?watch=1&resourceVersion=9"]


def test_a_failed_list_is_retried() -> None:
    answers = {
        1: b"HTTP/1.1 410 Gone\r\n\r\n",
        2: b"HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\n\r\n",
        3: listed(9, "n1"),
    }

    async def serve(number: int, _path: str, writer: asyncio.StreamWriter) -> None:
        await _send(writer, answers[number])
        writer.close()

    seen, cuts, _ = watch(serve, until=1)
    assert (seen, cuts) == (["n1"], ["status 410", "status 429"])
