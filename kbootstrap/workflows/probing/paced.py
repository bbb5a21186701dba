"""Probe at a rate that the hosts can sustain, for operations that proceed whether or not they can be measured."""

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
    """Like `probed`, but limited to `rate`, and with a baseline measured before the operation.

    If responses stay slow or requests could not be sent, the recording explains why failures are inconclusive.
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
