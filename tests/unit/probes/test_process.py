"""The prober process: its requests, its samples and its shutdown."""

import json
import os
import signal
import subprocess
import sys
import textwrap
import time
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.compat import raise_file_limit
from kbootstrap.errors import CommandFailed
from kbootstrap.events import Note, PhaseFinished, PhaseStarted
from kbootstrap.probes.ledger import build_ledger
from kbootstrap.probes.process import COMMAND, probing
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.reports.summary import summarize
from kbootstrap.probes.samples import Samples
from kbootstrap.probes.spec import Probe, ReplicaCount, Spec
from tests.support.probes.server import OK, Reaction, Request, Server, answer, serving

pytestmark = pytest.mark.slow

PODS = json.dumps(
    {
        "items": [
            {"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": status}]}}
            for metadata, status in (({}, "True"), ({}, "False"), ({"deletionTimestamp": "now"}, "True"))
        ]
    }
).encode()


def spec(server: Server, rate: float = 40) -> Spec:
    target = server.target
    return Spec(
        samples="",
        credentials=server.credentials,
        probes=(
            Probe("new", (target,), "/new", rate=rate),
            Probe("kept", (target,), "/kept", connections=2, rate=rate),
            Probe("write", (target,), "/write", body='{"name": "{name}"}', rate=rate),
        ),
        replicas=ReplicaCount(target, "/pods", 0.1),
        timeout=10.0,
    )


def recorded(spec: Spec, seconds: float) -> Recording:
    recording = Recording(tuple(probe.name for probe in spec.probes), replicas_wanted=1)
    with probing(spec, recording):
        time.sleep(seconds)
    return recording


def react(request: Request) -> Reaction:
    return Reaction(answer(body=PODS)) if request.path == "/pods" else OK


def test_every_request_is_recorded(tmp_path: Path) -> None:
    recording, deadline = Recording(("new", "kept", "write"), replicas_wanted=1), time.monotonic() + 30
    with serving(tmp_path, react) as server, probing(spec(server), recording):
        while len(server.requests) < 120 and time.monotonic() < deadline:  # on a busy machine the prober backs off
            time.sleep(0.1)
    samples, account = recording.samples(), recording.account
    for track in samples.tracks:
        requests = [one for one in server.requests if one.path == f"/{track.name}"]
        assert len(requests) == track.requests == track.highest + 1
        assert track.requests + account.unsent >= 20
        assert not track.failures
    connections = {path: {one.connection for one in server.requests if one.path == path} for path in ("/kept", "/new")}
    # Two, and one more for each answer that was late.
    assert len(connections["/kept"]) < len(connections["/new"]) == samples.tracks[0].requests
    assert {json.loads(one.body)["name"] for one in server.requests if one.path == "/write"} == build_ledger(
        samples.tracks[2:]
    ).acknowledged
    assert {count for _, count in samples.replica_counts} == {1}
    assert account.problem == ""
    assert 0 < account.cpu < 1
    assert summarize(recording.observation()).unnoticed


def test_cpu_usage_excludes_the_probers_startup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    slow = "import time, kbootstrap.probes.__main__ as prober\nwhile time.process_time() < 1: pass\nprober.main()"
    monkeypatch.setattr("kbootstrap.probes.process.COMMAND", (sys.executable, "-c", slow))
    with serving(tmp_path, react) as server:
        assert 0 < recorded(spec(server, 5), 0.5).account.cpu < 1


def test_failures_are_visible_while_the_prober_runs(tmp_path: Path) -> None:
    def broken(request: Request) -> Reaction:
        return Reaction(answer("500 Oops", b"")) if request.path == "/new" else react(request)

    with serving(tmp_path, broken) as server:
        wanted = spec(server)
        recording = Recording(tuple(probe.name for probe in wanted.probes))
        with probing(wanted, recording):
            deadline = time.monotonic() + 10
            while not recording.samples().tracks[0].failures and time.monotonic() < deadline:
                time.sleep(0.1)
            early = recording.samples()
    assert {failure.reason for failure in early.tracks[0].failures} == {"status 500"}
    assert not recording.samples().tracks[1].failures
    assert not summarize(recording.observation()).unnoticed


def test_the_last_requests_are_waited_for(tmp_path: Path) -> None:
    with serving(tmp_path, lambda request: Reaction(answer(), after=0.4)) as server:
        recording = recorded(replace(spec(server, 10), replicas=None), 0.3)
    new = recording.samples().tracks[0]
    assert new.requests > 0
    assert not new.failures
    assert min(new.seconds) >= 0.4
    # The wait does not count as time without a response.
    assert summarize(recording.observation()).seconds < max(new.began) + max(new.seconds) - recording.began


def test_samples_stay_in_the_given_directory(tmp_path: Path) -> None:
    recording = Recording(("new", "kept", "write"))
    with serving(tmp_path, react) as server, probing(spec(server), recording, tmp_path / "kept"):
        time.sleep(1.0)
    assert (tmp_path / "kept" / "samples.jsonl").read_text().startswith("[")
    assert "PRIVATE" not in (tmp_path / "kept" / "samples.jsonl").read_text()


def test_a_dead_prober_makes_the_measurement_incomplete(tmp_path: Path) -> None:
    with serving(tmp_path, react) as server:
        recording = Recording(("new", "kept", "write"))
        with probing(spec(server), recording):
            time.sleep(0.2)
            (child,) = children(os.getpid())
            os.kill(child, signal.SIGKILL)
            time.sleep(0.2)
    assert recording.account.problem.startswith("the prober exited early (-9)")
    summary = summarize(recording.observation())
    assert not summary.unnoticed
    assert "incomplete" in summary.problems[0]


def test_an_invalid_pod_list_ends_the_prober_with_an_error(tmp_path: Path) -> None:
    with serving(tmp_path) as server:  # whose list of pods is {}
        recording = recorded(spec(server), 2.0)
    assert "KeyError" in recording.account.problem


def test_a_startup_failure_reports_the_reason(tmp_path: Path) -> None:
    with serving(tmp_path) as server:
        broken = replace(spec(server), credentials=replace(server.credentials, certificate="nothing"))
        with pytest.raises(CommandFailed, match="did not start") as caught, probing(broken, Recording(("new",))):
            pass
    assert "SSLError" in (caught.value.output or "")
    assert server.credentials.key not in (caught.value.output or "")


def test_the_prober_exits_when_its_parent_is_killed(tmp_path: Path) -> None:
    """Its command line also contains no secret."""
    with serving(tmp_path, react) as server:
        (tmp_path / "spec.json").write_text(spec(server).to_json())
        tool = subprocess.Popen([sys.executable, "-c", TOOL, str(tmp_path / "spec.json")], stdout=subprocess.PIPE)
        assert tool.stdout is not None
        assert tool.stdout.readline() == b"probing\n"
        (child,) = children(tool.pid)
        assert Path(f"/proc/{child}/cmdline").read_bytes().split(b"\0")[:-1] == [word.encode() for word in COMMAND]
        tool.kill()
        tool.wait()
        tool.stdout.close()
        deadline = time.monotonic() + 10
        while alive(child) and time.monotonic() < deadline:
            time.sleep(0.05)
        assert not alive(child)


TOOL = textwrap.dedent(
    """
    import sys, time
    from pathlib import Path
    from kbootstrap.probes.process import probing
    from kbootstrap.probes.recording import Recording
    from kbootstrap.probes.spec import Spec
    with probing(Spec.from_json(Path(sys.argv[1]).read_text()), Recording(("new", "kept", "write"))):
        print("probing", flush=True)
        time.sleep(60)
    """
)


def children(process: int) -> list[int]:
    """The probers that a process has started."""
    found = []
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has just ended
            parent = int((directory / "stat").read_text().rpartition(")")[2].split()[1])
            if parent == process and b"kbootstrap.probes" in (directory / "cmdline").read_bytes():
                found.append(int(directory.name))
    return found


def alive(process: int) -> bool:
    stat = Path(f"/proc/{process}/stat")
    return stat.exists() and stat.read_text().rpartition(")")[2].split()[0] != "Z"


def test_phases_are_on_the_same_clock() -> None:
    recording = Recording(("new",))
    events: list[object] = []
    sink = recording.watch(events.append)
    before = time.monotonic()
    for event in (
        PhaseStarted("etcd", "cp1"),
        Note("x"),
        PhaseFinished("etcd", "cp1", 9.0, error="no"),
        PhaseStarted("k", "w1"),
    ):
        sink(event)
    recording.mark("fault")
    seen = recording.observation()
    assert len(events) == 4
    assert [(span.phase, span.host, span.error) for span in seen.spans] == [("etcd", "cp1", "no"), ("k", "w1", None)]
    assert all(before <= span.began <= span.ended <= time.monotonic() for span in seen.spans)
    assert [mark.text for mark in seen.marks] == ["fault"]
    assert seen.samples == Samples(seen.samples.tracks)


def test_the_prober_starts_with_a_thousand_open_connections(tmp_path: Path) -> None:
    raise_file_limit(2048)
    with serving(tmp_path, react) as server, ExitStack() as connections:
        for _ in range(1024):
            connections.enter_context(Path(os.devnull).open())
        assert not recorded(spec(server), 0.1).account.problem
