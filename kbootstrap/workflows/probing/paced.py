"""Probes at the rate that the hosts bear, for work that is done whether it can be measured or not."""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from kbootstrap.events import Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.pace import (
    BASELINE_PATIENCE,
    BASELINE_SECONDS,
    HELD_UP,
    IDLE_RATE,
    give_up,
    held_up,
    wait_until_quick,
)
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.spec import RATE
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.probing.probing import ProbeSettings, probed


@contextmanager
def paced(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, rate: float | None
) -> Iterator[Recording]:
    """Like `probed`, at no more than `rate`, and with a baseline before the work.

    Where responses stay slow, or requests could not be sent, the recording says why failures prove nothing.
    """
    with probed(cluster, connections, emit, ProbeSettings(rate=rate or RATE)) as recording:
        if not recording.unclear:
            time.sleep(BASELINE_SECONDS)
            if slowest := wait_until_quick(recording, BASELINE_SECONDS, time.monotonic() + BASELINE_PATIENCE):
                give_up(recording, slowest)
        if recording.unclear:
            emit(Note(f"the hosts are busy: each probe sends only {IDLE_RATE:g} request a second"))
        yield recording
    if not recording.unclear and held_up(recording.observation()):
        recording.unclear = HELD_UP
