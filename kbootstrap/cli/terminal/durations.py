"""Expected durations: the median of recent runs on this machine."""

import json
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from statistics import median

MIN_SECONDS = 2.0
"""Minimum duration worth recording, in seconds."""
NO_OP_FRACTION = 0.1
"""Runs shorter than this fraction of the usual time are not recorded: a no-op `up` does not predict a real one."""
MAX_SAMPLES = 5


def expected_duration(name: str) -> float | None:
    """Return how many seconds the operation `name` usually takes on this machine, or None if unknown."""
    past = _recorded(_file()).get(name)
    return median(past) if past else None


def record_duration(name: str, seconds: float) -> None:
    """Record the duration of a successful operation. Write errors are ignored."""
    if seconds < max(MIN_SECONDS, NO_OP_FRACTION * (expected_duration(name) or 0)):
        return
    file = _file()
    recorded = {**_recorded(file), name: [*_recorded(file).get(name, [])[1 - MAX_SAMPLES :], round(seconds, 1)]}
    with suppress(OSError):
        file.parent.mkdir(parents=True, exist_ok=True)
        new = file.with_suffix(".new")
        new.write_text(json.dumps(recorded, indent=1), encoding="utf-8")
        new.replace(file)
    _recorded.cache_clear()


@cache
def _recorded(file: Path) -> Mapping[str, list[float]]:
    """Read the recorded durations. Cached, because the progress display asks several times per second."""
    with suppress(OSError, ValueError, AttributeError, TypeError):
        found = json.loads(file.read_text(encoding="utf-8"))
        return {str(name): [float(one) for one in seconds] for name, seconds in found.items()}
    return {}


def _file() -> Path:
    from kbootstrap.engine.journal import state_dir

    return state_dir("") / "durations.json"
