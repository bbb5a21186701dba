"""Measure how many seconds of acknowledged writes a restore has lost. Pure functions."""

from kbootstrap.drills.model.drill import Evidence, Rule
from kbootstrap.drills.model.measure import WRITES, active_tracks
from kbootstrap.drills.results.result import EventKind, Limit, Measurement, first_time
from kbootstrap.probes.spec import object_name

RATE_SECONDS = 10.0
"""The time before the fault over which the reported write rate is averaged."""


def loses_at_most(seconds: float) -> Rule:
    """Return a rule that limits the time from the first lost write until the last write before the restore.

    Only the newest writes may be lost. There is no value without a restore, or if the extent of the loss is unknown.
    """
    return Rule(Limit("lost writes", seconds), _measure)


def _measure(limit: Limit, evidence: Evidence) -> Measurement:
    restored_at, readings = first_time(evidence.moments, EventKind.RECOVER), evidence.observation.ledgers
    if restored_at is None or evidence.durable_until is None:
        return Measurement(limit, None, "no backup was restored")
    if all(reading.problem for reading in readings):
        return Measurement(limit, None, "the writes could not be read back")
    missing = {name for reading in readings for name in reading.lost}
    writes = [
        (began, began + seconds, object_name(track.name, serial) in missing)
        for track in active_tracks(evidence.observation, WRITES)
        for serial, began, seconds in zip(track.serials, track.began, track.seconds, strict=True)
    ]
    lost = [acknowledged for _, acknowledged, is_lost in writes if is_lost]
    lost_afterward = any(is_lost and began > restored_at for began, _, is_lost in writes)
    kept = [began for began, acknowledged, is_lost in writes if not is_lost and acknowledged < restored_at]
    if not kept:
        return Measurement(limit, None, "none of the probes' writes was restored")
    if lost_afterward or (lost and min(lost) < max(kept)):
        return Measurement(limit, None, "writes are missing that are not the last ones before the restore")
    rate = sum(0 <= evidence.fault_at - acknowledged < RATE_SECONDS for _, acknowledged, _ in writes) / RATE_SECONDS
    seconds = max(evidence.fault_at, *lost) - min(lost) if lost else 0.0
    return Measurement(limit, seconds, f"{len(lost):,} writes, at {rate:.0f} acknowledged writes a second")
