"""Conversion of drill results to and from JSON, for machine-readable output and for storage.

Times are seconds since the start of the observation. Request samples are stored separately.
"""

import json
import math
from array import array
from dataclasses import replace
from typing import Any

from pydantic import ConfigDict, RootModel
from pydantic_core import to_jsonable_python

from kbootstrap.drills.results.result import DrillResult
from kbootstrap.formats import from_value, to_value
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.reports.report import DIGITS, probe_value, reasons
from kbootstrap.probes.reports.summary import ProbeSummary, interval, summarize
from kbootstrap.probes.samples import Samples, Track

KIND = "kbootstrap-drill/v1"


class _Validated(RootModel[DrillResult]):
    """A result whose values are checked against the types of their fields, and converted to those."""

    model_config = ConfigDict(revalidate_instances="always")


def as_value(result: DrillResult) -> dict[str, Any]:
    """Convert a result to a JSON value, without its request samples."""
    shifted = with_relative_times(result)
    shifted = replace(shifted, interval=shifted.interval or (interval(shifted.seen.samples) if shifted.seen else None))
    value = to_jsonable_python(to_value(_Validated(_with_samples(shifted, None)).root))
    probes = [_probe_value(probe) for probe in summarize(shifted.seen).probes] if shifted.seen else []
    outage, felt = (None if seconds == math.inf else seconds for seconds in (shifted.outage, shifted.felt))
    value["felt"] = felt
    return {"kind": KIND, **value, "recovery": shifted.recovery, "outage": outage, "probes": probes}


def from_json(text: str | bytes, samples: Samples | None = None) -> DrillResult:
    """Parse a result from JSON, without the keys that `as_value` derives. Raises ValueError if it is invalid."""
    return _with_samples(_Validated(from_value(DrillResult, json.loads(text))).root, samples)


def _with_samples(result: DrillResult, samples: Samples | None) -> DrillResult:
    return replace(result, seen=result.seen and replace(result.seen, samples=samples or Samples([])))


def with_relative_times(result: DrillResult) -> DrillResult:
    """Return a copy of the result with times relative to the start of the observation."""
    first = result.moments[0].at if result.moments else 0.0
    zero = result.seen.began if result.seen else first
    moments = tuple(replace(moment, at=round(moment.at - zero, DIGITS)) for moment in result.moments)
    return replace(result, moments=moments, seen=result.seen and _shift_observation(result.seen, zero))


def _shift_observation(observation: Observation, zero: float) -> Observation:
    return replace(
        observation,
        began=0.0,
        ended=observation.ended - zero,
        spans=tuple(replace(span, began=span.began - zero, ended=span.ended - zero) for span in observation.spans),
        marks=tuple(replace(mark, at=mark.at - zero) for mark in observation.marks),
        samples=Samples(
            [_shift_track(track, zero) for track in observation.samples.tracks],
            [(at - zero, count) for at, count in observation.samples.replica_counts],
            {name: at - zero for name, at in observation.samples.seen.items()},
            [(at - zero, reason) for at, reason in observation.samples.interruptions],
            [(at - zero, limit) for at, limit in observation.samples.limits],
        ),
    )


def _shift_track(track: Track, zero: float) -> Track:
    return replace(
        track,
        began=array("d", (at - zero for at in track.began)),
        failures=[replace(failure, began=failure.began - zero) for failure in track.failures],
        retries=[replace(move, began=move.began - zero) for move in track.retries],
    )


def _probe_value(probe: ProbeSummary) -> dict[str, Any]:
    return {
        **probe_value(probe, 0.0),
        "reasons": [
            {"reason": reason, "count": count, "first": round(first, DIGITS)} for reason, count, first in reasons(probe)
        ],
    }
