"""Expected durations: the median of recent runs on this machine, or else a built-in estimate."""

import json
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from statistics import median

FETCHING = "artifacts fetch"
"""Key under which any command's duration is recorded when it has to build artifacts."""
ESTIMATES: Mapping[str, float] = {
    # Two otherwise idle cores and an empty Go cache.
    "building kubernetes": 270,
    "building containerd": 80,
    "building coredns": 90,
    "building metrics-server": 90,
    "building flannel": 50,
    "building etcd": 45,
    "building crictl": 45,
    "building runc": 15,
    "building cni-plugins": 10,
    FETCHING: 510,
    # Five hosts on one two-core machine, with the artifacts cached.
    "lab up": 30,
    "up": 40,
    "upgrade": 300,
    "reboot": 180,
    "restore": 40,
    "node replace": 60,
    "node remove": 60,
    "verify": 20,
    "drill suite": 1200,
}
"""Estimates in seconds, by name prefix. See docs/benchmarks.md for measurements."""
MIN_SECONDS = 2.0
"""Minimum duration worth recording, in seconds."""
NO_OP_FRACTION = 0.1
"""Runs shorter than this fraction of the usual time are not recorded: a no-op `up` does not predict a real one."""
MAX_SAMPLES = 5


def expected_duration(name: str) -> float | None:
    """Return how many seconds the operation `name` usually takes, or None if unknown."""
    if past := _recorded(_file()).get(name):
        return median(past)
    return next((seconds for known, seconds in ESTIMATES.items() if f"{name} ".startswith(f"{known} ")), None)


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
