"""Complete drill runs on fake hosts: refusals, results and cleanup."""

import math
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest

from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Drill, Fault
from kbootstrap.drills.model.measure import READS, no_broken_connections, outage
from kbootstrap.drills.results.result import DrillResult, EventKind, Verdict
from kbootstrap.drills.run import injection, runner, steady
from kbootstrap.drills.run.runner import DrillOptions, run_drill
from kbootstrap.drills.run.steady import ClusterHealth
from kbootstrap.errors import KbootstrapError, Locked, Unreachable
from kbootstrap.events import Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.hosts.gather import GatheredFacts
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.drills import Drills, ProbeRates
from kbootstrap.operations.runner import runner as operations
from kbootstrap.probes import ledger
from kbootstrap.probes.cluster.probing import ProbeSettings
from kbootstrap.probes.pace import Jitter
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.samples import Samples
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from tests.support.drills.stage import ARM, HEAL, VIP, drill, status, track
from tests.support.fakes import FakeConnection
from tests.support.golden.contexts import TOPOLOGIES

CLUSTER = replace(VIP, settings=VIP.settings.model_copy(update={"drills": Drills(production=False)}))
STRIKE = sh(t"systemctl kill --signal=KILL x.service")
FAULT = Fault("kill x on cp2", ("cp2",), {"cp2": STRIKE}, {"cp2": sh(t"systemctl start x.service")}, seconds=0.0)


@dataclass
class World:
    """The environment of a drill: fake hosts, the cluster's health and the probe results."""

    cluster: Cluster = CLUSTER
    unreachable: Mapping[str, KbootstrapError] = field(default_factory=dict)
    problems: list[tuple[str, ...]] = field(default_factory=list)
    """The problems of each successive check; none once the list is exhausted."""
    lost: tuple[str, ...] = ()
    written: list[float] = field(default_factory=list)
    """The start times of acknowledged `write-new` requests."""
    failed: list[str] = field(default_factory=list)
    """Why requests fail before the fault."""
    cuts: list[tuple[float, str]] = field(default_factory=list)
    """When the watch broke, and why."""
    locked: bool = False
    probed: bool = False
    entry: str = ""
    """The entry point at which the probes request the application."""
    tells: Mapping[str, str] = field(default_factory=dict)
    """The address events that hosts print while they are monitored."""
    spared: Collection[str] = ()
    """The target hosts that were passed to the probes."""
    bears: float = 1000.0
    """The rate at which requests are still answered quickly."""
    rates: list[float] = field(default_factory=list)
    needed_rate: float = 0.0

    def __post_init__(self) -> None:
        self.hosts = {host.name: FakeConnection(host.name) for host in self.cluster.hosts}
        lock = re.compile("(?s)umask 022.*flock.*")
        for host in self.hosts.values():
            host.expect(ARM)
            host.expect(HEAL)
            host.expect(f"set -eu\n{STRIKE}\n")
            host.expect(lock, "busy" if self.locked else "held\n")
            host.expect(re.compile("(?s).*mark.json.*"), "\x1e\n0123456789abcdef\n")
            host.expect(re.compile("(?s).*monitor address.*"), f"listens\n{self.tells.get(host.name, '')}\n")
            host.expect(re.compile(".* echo 1<>/run/kbootstrap/lookout-.*"))
            host.expect(re.compile(".*journal.jsonl.*"))

    @contextmanager
    def reached(self, *_: object) -> Iterator[tuple[dict[str, Connection], Mapping[str, KbootstrapError]]]:
        yield dict(self.hosts), self.unreachable

    def look(self, _cluster: Cluster, _connections: object, _at_once: int = 64) -> ClusterHealth:
        return ClusterHealth(status(self.cluster), self.problems.pop(0) if self.problems else ())

    @contextmanager
    def probing(
        self, _cluster: Cluster, _connections: object, _emit: Sink, settings: ProbeSettings
    ) -> Iterator[Recording]:
        self.probed, self.spared, self.entry = True, settings.fault_hosts(), settings.entry
        self.rates.append(settings.rate)
        self.needed_rate = settings.needed_rate
        recording = Recording((), limit=max(5, min(settings.rate, self.bears)))
        recording._samples = Samples(
            [track("api-new", [0.0]), track("write-new", self.written)], interruptions=self.cuts
        )
        yield recording
        recording.ledgers = (ledger.ReadBack("the API", 10, 0, 0, self.lost),)

    def calm(self, *_: object) -> list[str]:
        return self.failed

    def quick(self, *_: object) -> Jitter | None:
        return None if self.bears >= 5 else Jitter("api-new", 0.1, 0.4, 1.0)

    def done(self, word: str) -> list[str]:
        """The hosts that were changed."""
        return [name for name, host in self.hosts.items() if any(word in line for line in host.commands)]


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> World:
    made = World()
    enter(made, monkeypatch, tmp_path)
    return made


def without_records(cluster, connections, facts_of):
    def empty(name):
        return Facts({fact: fact.parse([fact], b"")[fact] for fact in facts_of(cluster.host(name))})

    return GatheredFacts({name: empty(name) for name in connections}, {})


def enter(made: World, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("kbootstrap.facts.fact.secrets.token_hex", lambda _count: "0123456789abcdef")
    monkeypatch.setattr(operations, "connect_unidentified", made.reached)
    monkeypatch.setattr(operations, "gather_facts_over", without_records)
    monkeypatch.setattr(steady, "check_health", made.look)
    monkeypatch.setattr(runner, "probe_cluster", made.probing)
    monkeypatch.setattr(runner, "wait_until_no_failures", made.calm)
    monkeypatch.setattr(runner, "wait_until_fast", made.quick)
    monkeypatch.setattr(injection, "wait_until_no_failures", lambda *_: [])
    monkeypatch.setattr(runner, "pod_view", lambda *_: nullcontext(()))
    monkeypatch.setattr(injection, "QUIET_SECONDS", 0.0)
    monkeypatch.setattr(runner, "GRACE_SECONDS", 0.0)


STATUS = "fix what `kbootstrap status` reports, then run the drill again"


def run(one: Drill | None = None, cluster: Cluster = CLUSTER, options: DrillOptions | None = None) -> DrillResult:
    return run_drill(cluster, one or drill(lambda _ctx: FAULT), options or DrillOptions(), lambda _event: None)


def test_a_drill_passes(world: World) -> None:
    result = run()
    assert (result.verdict, result.problems, result.hosts) == (Verdict.PASSED, (), ("cp2",))
    assert [moment.kind for moment in result.moments] == [
        EventKind.STEADY,
        EventKind.ARMED,
        EventKind.FAULT,
        EventKind.RECOVER,
        EventKind.STEADY_AGAIN,
    ]
    assert (world.done(STRIKE), world.spared) == (["cp2"], ("cp2",))
    assert result.setting["Kubernetes"] == str(CLUSTER.kubernetes)
    assert result.began <= datetime.now(UTC)
    assert all(host.held == [] for host in world.hosts.values())


SHOWN = "2: {}    inet 198.18.0.100/32 scope global {}\\       valid_lft forever preferred_lft forever"


@pytest.mark.parametrize(
    ("topology", "entry", "listened", "moved"),
    [
        ("vip", "endpoint", ["cp1", "cp2", "cp3"], ["cp2"]),
        ("local", "endpoint", ["cp1", "cp2", "cp3"], []),
        ("external-endpoint", "nodes", ["cp1", "cp2", "cp3"], []),
        ("load-balancers", "nodes", ["cp1", "cp2", "cp3", "lb1", "lb2"], ["lb2"]),
        ("lvs-dr", "nodes", ["cp1", "cp2", "cp3", "lb1", "lb2"], ["lb2"]),
    ],
)
def test_vip_tracking_and_application_entry_point(
    topology: str, entry: str, listened: list[str], moved: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """An LVS real server also gets the VIP when its unit starts, which is not a handover."""
    there = TOPOLOGIES[topology]
    cluster = replace(there, settings=there.settings.model_copy(update={"drills": Drills(production=False)}))
    tells = {"cp2": SHOWN.format("lo", "lo"), "lb2": SHOWN.format("eth0", "eth0")}
    made = World(cluster, tells=tells)
    enter(made, monkeypatch, tmp_path)
    result = run(cluster=cluster)
    assert result.verdict is Verdict.PASSED
    assert (made.entry, made.done("monitor address")) == (entry, listened)
    assert [moment.host for moment in result.moments if moment.kind is EventKind.VIP_MOVED] == moved
    assert ("VRRP interval" in result.setting) == bool(moved)
    assert ("LVS" in result.setting, "load balancers" in result.setting["hosts"]) == (
        topology == "lvs-dr",
        "lb1" in listened,
    )


def test_every_journal_records_the_start_and_the_end(world: World) -> None:
    run()
    for host in world.hosts.values():
        noted = [line for line in host.commands if "journal.jsonl" in line]
        assert ['"started"' in noted[0], '"ok"' in noted[-1], len(noted)] == [True, True, 2]


@pytest.mark.parametrize("cuts", [[], [(math.inf, "silent")]])
def test_a_violated_invariant_fails_the_drill(world: World, cuts: list[tuple[float, str]]) -> None:
    world.cuts = cuts
    result = run(drill(lambda _ctx: FAULT, no_broken_connections("open connections go on")))
    assert (result.verdict is Verdict.FAILED) == bool(cuts)
    assert [problem.partition(";")[0] for problem in result.problems] == [
        "open connections go on: violated: 1 broke" for _ in cuts
    ]
    assert result.outage == result.felt


@pytest.mark.parametrize("lost", [(), ("write-new-0000007",)])
def test_journals_record_the_verdict(world: World, lost: tuple[str, ...]) -> None:
    world.lost = lost
    run()
    for host in world.hosts.values():
        last = [line for line in host.commands if "journal.jsonl" in line][-1]
        assert ('"failed"' in last, "are not in the API" in last) == (bool(lost), bool(lost))


def test_an_interrupt_during_evaluation_is_recorded(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def stopped(_state: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(runner, "evaluate", stopped)
    with pytest.raises(KeyboardInterrupt):
        run()
    assert all('"interrupted"' in host.commands[-1] for host in world.hosts.values())


def test_a_lost_write_fails_the_drill(world: World) -> None:
    world.lost = ("write-new-0000007",)
    result = run()
    assert result.verdict is Verdict.FAILED
    assert result.problems == ("1 acknowledged writes are not in the API, such as write-new-0000007",)


def test_writes_acknowledged_after_a_backup_may_be_lost(world: World) -> None:
    def back_up(ctx: DrillContext) -> None:
        ctx.durable_until = 0.0

    world.lost, world.written = ("write-new-0000000",), [1.0]
    assert run().verdict is Verdict.FAILED
    assert run(drill(lambda _ctx: replace(FAULT, before=back_up))).verdict is Verdict.PASSED


def test_a_production_cluster_is_refused(world: World) -> None:
    result = run(cluster=VIP)
    assert result.verdict is Verdict.REFUSED
    assert "is treated as a production cluster" in result.problems[0]
    assert all(host.ran == [] for host in world.hosts.values())
    assert run(cluster=VIP, options=DrillOptions(confirmed_cluster=VIP.name)).verdict is Verdict.PASSED


def test_a_degraded_cluster_is_refused(world: World) -> None:
    world.problems = [("cp3: its etcd member does not answer",)]
    result = run()
    assert (result.verdict, result.problems) == (
        Verdict.REFUSED,
        ("the cluster is degraded", "cp3: its etcd member does not answer", STATUS),
    )
    assert (world.probed, world.done("systemd-run"), world.done(STRIKE)) == (False, [], [])


def test_an_unreachable_host_means_a_degraded_cluster(world: World) -> None:
    world.unreachable = {"w1": Unreachable("no route to host")}
    assert run().problems == ("the cluster is degraded", "w1 is unreachable: no route to host", STATUS)
    assert not world.probed


def test_another_run_has_the_lock(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    @contextmanager
    def locked(*_: object) -> Iterator[None]:
        raise Locked("anna is running `up` on this cluster")
        yield

    monkeypatch.setattr(operations, "hold_lock", locked)
    result = run()
    assert (result.verdict, result.problems) == (Verdict.REFUSED, ("anna is running `up` on this cluster",))
    assert not world.probed


def test_requests_that_fail_before_the_fault_refuse_the_drill(world: World) -> None:
    world.failed = ["api-new: 3 requests failed; first: refused"]
    result = run()
    assert result.verdict is Verdict.REFUSED
    assert result.problems[0].startswith("requests fail before the fault is injected, at 50 a second")
    assert result.problems[1] == "api-new: 3 requests failed; first: refused"
    assert not world.done("systemd-run")


def test_a_fault_that_would_break_quorum_is_refused(world: World) -> None:
    both = replace(FAULT, hosts=("cp1", "cp2"))
    result = run(drill(lambda _ctx: both))
    assert (result.verdict, result.problems) == (
        Verdict.REFUSED,
        ("1 of 3 etcd members would remain during the fault, but 2 are needed",),
    )
    assert result.possible
    assert not world.done("systemd-run")


def test_unmet_prerequisites_refuse_the_drill(world: World) -> None:
    result = run(drill(lambda _ctx: FAULT, needs=lambda _cluster: "there is no power switch"))
    assert (result.verdict, result.problems) == (Verdict.REFUSED, ("not possible here: there is no power switch",))
    assert not result.possible
    assert not world.done("flock")


def test_no_recovery_is_a_failure(world: World) -> None:
    world.problems = [(), (), ("w1: the node is not Ready",), ("w1: the node is not Ready",)]
    result = run(drill(lambda _ctx: FAULT, recovery_timeout=0.0))
    assert result.verdict is Verdict.FAILED
    assert result.problems[-1] == "w1: the node is not Ready"
    assert result.recovery is None


def test_a_cluster_degraded_by_the_probes_is_refused(world: World) -> None:
    world.problems = [(), ("w1: the node is not Ready",)]
    result = run()
    assert (result.verdict, result.problems[1]) == (Verdict.REFUSED, "w1: the node is not Ready")
    assert result.problems[0].startswith("the cluster was healthy until the probes started")
    assert not world.done("systemd-run")


def test_the_target_is_rechecked_before_the_fault(world: World) -> None:
    leaders = iter(["cp2", "cp3"])
    result = run(drill(lambda _ctx: replace(FAULT, hosts=(next(leaders),))))
    assert result.verdict is Verdict.REFUSED
    assert result.problems[0] == "the target changed from cp2 to cp3 since the drill began"
    assert not world.done("systemd-run")


def test_an_interrupt_before_any_change_gives_no_result(world: World) -> None:
    def interrupted(_ctx: object) -> Fault:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run(drill(interrupted))
    assert not world.done("systemd-run")


def test_the_fault_of_a_killed_drill_is_undone_first_and_reported(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    made = World()
    mark = '{"run": "r", "drill": "partition", "who": "me@there", "since": "10:00"}'
    host = made.hosts["cp3"] = FakeConnection("cp3")
    host.expect(re.compile("(?s).*cat .*mark.json.*"), f"{mark}\n\x1e\n0123456789abcdef\n")
    host.expect(re.compile("(?s).*"), "held\n")
    enter(made, monkeypatch, tmp_path)
    result = run()
    assert result.verdict is Verdict.PASSED
    assert result.remarks == ("cp3: the drill partition of me@there (10:00) was interrupted; its fault is now undone",)
    assert len([line for line in host.commands if HEAL.fullmatch(line)]) == 1


def test_the_rate_that_was_used_is_reported(world: World) -> None:
    world.bears = 10
    result = run()
    assert (result.verdict, world.rates, result.remarks) == (Verdict.PASSED, [50], ())
    assert "each probe sent up to 10 requests a second" in result.notes


def test_a_short_budget_asks_for_a_rate_that_resolves_it(world: World) -> None:
    run(drill(lambda _ctx: FAULT, outage("reads", 0.5, *READS), outage("slow reads", 2, *READS)))
    assert world.needed_rate == 10


def test_the_inventory_and_the_flag_set_the_highest_rate(world: World) -> None:
    drills = Drills(production=False, probe_rates=ProbeRates(control=10, worker=3))
    cluster = replace(CLUSTER, settings=CLUSTER.settings.model_copy(update={"drills": drills}))
    run(cluster=cluster)
    run(cluster=cluster, options=DrillOptions(rate=30))
    assert world.rates == [10, 30]


@pytest.mark.parametrize("rate", [None, 40.0])
def test_hosts_that_are_too_busy_are_left_alone(world: World, rate: float | None) -> None:
    world.bears = 1
    result = run(options=DrillOptions(rate=rate))
    assert result.verdict is Verdict.NOT_MEASURED
    assert "too busy to measure" in result.problems[0]
    assert world.done(STRIKE) == []


def test_busy_hosts_keep_earlier_remarks(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    mark = SimpleNamespace(drill="disk-full", who="root@ops", since="noon", reverted_at="12:05")
    monkeypatch.setattr(runner, "read_markers", lambda _connections: {"cp1": mark})
    monkeypatch.setattr(runner, "run_undo", lambda _connections: None)
    world.bears = 25
    remarks = run(options=DrillOptions(rate=40)).remarks
    assert "disk-full" in remarks[0]
    assert "25 was used" in remarks[1]
