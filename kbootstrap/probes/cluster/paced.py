"""Probe at a rate that the hosts can sustain, for operations that proceed whether or not they can be measured."""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from kbootstrap.events import Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.cluster.probing import ProbeSettings, probe_cluster
from kbootstrap.probes.pace import (
    BASELINE_SECONDS,
    BASELINE_TIMEOUT,
    PROBER_DELAYED,
    give_up,
    wait_until_fast,
    was_delayed,
)
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.throttle import IDLE_RATE
from kbootstrap.transport.connection import Connection


@contextmanager
def probe_paced(
    cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, settings: ProbeSettings
) -> Iterator[Recording]:
    """Probe the cluster's availability at up to the settings' rate; measure a baseline before yielding.

    If responses stay slow or requests could not be sent, the recording explains why failures are inconclusive.
    """
    recording = None
    try:
        with probe_cluster(cluster, connections, emit, settings) as recording:
            if not recording.unclear:
                time.sleep(BASELINE_SECONDS)
                if slowest := wait_until_fast(recording, BASELINE_SECONDS, time.monotonic() + BASELINE_TIMEOUT):
                    give_up(recording, slowest)
            if recording.unclear:
                emit(Note(f"the hosts are busy: each probe sends only {IDLE_RATE:g} request a second"))
            yield recording
    finally:  # a failed operation has a report too
        if recording is not None and not recording.unclear and was_delayed(recording.observation()):
            recording.unclear = PROBER_DELAYED
