"""An upgrade is probed at the rate that its hosts sustain, and continues even if they sustain none."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from kbootstrap.events import Event, Note
from kbootstrap.probes.cluster import paced as workflow
from kbootstrap.probes.cluster.paced import probe_paced
from kbootstrap.probes.cluster.probing import ProbeSettings
from kbootstrap.probes.pace import Jitter
from kbootstrap.probes.recording import ProberStats, Recording
from kbootstrap.probes.samples import Samples
from tests.support.drills.stage import track
from tests.support.golden.contexts import TOPOLOGIES


class Hosts:
    """Hosts that respond quickly up to a given rate, and a prober that skips a given number of requests."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, bear: float, unsent: int = 0) -> None:
        self.bear, self.unsent, self.rates = bear, unsent, list[float]()
        self.events: list[Event] = []
        monkeypatch.setattr(workflow, "BASELINE_SECONDS", 0.0)
        monkeypatch.setattr(workflow, "probe_cluster", self.probed)
        monkeypatch.setattr(workflow, "wait_until_fast", self.quick)

    @contextmanager
    def probed(
        self, _cluster: object, _connections: object, _emit: object, settings: ProbeSettings
    ) -> Iterator[Recording]:
        self.rates.append(settings.rate)
        recording = Recording((), limit=settings.rate)
        recording._samples = Samples([track("api-new", [0.0] * 100)])
        yield recording
        recording.account = ProberStats(unsent=self.unsent)

    def quick(self, *_: object) -> Jitter | None:
        return None if self.rates[-1] <= self.bear else Jitter("api-new", 0.1, 0.4, 1.0)

    def upgrade(self, rate: float = 50) -> str:
        """Why failures would be inconclusive."""
        with probe_paced(TOPOLOGIES["vip"], {}, self.events.append, ProbeSettings(rate)) as recording:
            self.events.append(Note("the work"))
            self.rates.append(recording.limit)
        return recording.observation().unclear


@pytest.mark.parametrize("rate", [50, 15])
def test_fast_hosts_are_measured(rate: float, monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, 50)
    assert (hosts.upgrade(rate), hosts.rates) == ("", [rate, rate])
    assert hosts.events == [Note("the work")]


def test_busy_hosts_are_probed_at_the_idle_rate(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = Hosts(monkeypatch, 1)
    assert "too busy to measure" in hosts.upgrade()
    assert hosts.rates == [50, 1]
    assert hosts.events[-1] == Note("the work")


def test_overloaded_prober_does_not_measure(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "this machine was too busy" in Hosts(monkeypatch, 50, unsent=300).upgrade()
