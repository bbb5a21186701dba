"""Drill results on the control machine: one JSON file each, plus compressed request samples for the newest."""

import gzip
import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from kbootstrap.drills.results.result import DrillResult
from kbootstrap.drills.results.serialization import as_value, from_json, with_relative_times
from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.probes.samples import Samples, read_samples, sample_lines

SAMPLES_KEPT = 100
"""The number of most recent drills whose request samples are retained, about 200 kB each."""

PAGES_KEPT = 20
"""The number of most recent HTML reports to retain, 1 to 2 MB per suite. They can be regenerated."""

LATEST = "latest"
_RESULT, _SAMPLES, _PAGE = ".json", ".samples.gz", ".html"


def drills_dir(cluster: str) -> Path:
    """Return the local directory that stores a cluster's drill results."""
    return state_dir(cluster) / "drills"


def save_result(result: DrillResult, directory: Path | None = None) -> Path:
    """Save a drill result atomically and return its path. Raises CommandFailed."""
    directory = directory or drills_dir(result.cluster)
    file = directory / f"{result.began:%Y%m%d-%H%M%S}-{result.drill}{_RESULT}"
    try:
        directory.mkdir(parents=True, exist_ok=True)
        if observation := with_relative_times(result).seen:
            names = json.dumps([track.name for track in observation.samples.tracks])
            lines = [f"{names}\n", *sample_lines(observation.samples)]
            _write(file.with_suffix(_SAMPLES), gzip.compress("".join(lines).encode()))
        _write(file, (json.dumps(as_value(result), indent=2) + "\n").encode())
        for old in sorted(directory.glob(f"*{_SAMPLES}"))[:-SAMPLES_KEPT]:
            old.unlink()
    except OSError as error:
        raise CommandFailed(
            f"cannot save the drill result: {error}", hint=f"make {directory} writable, or set XDG_STATE_HOME"
        ) from error
    return file


def page_file(directory: Path, results: Sequence[DrillResult]) -> Path:
    """Return the path for the HTML report of drills that ran together, and delete old reports beyond PAGES_KEPT."""
    page = directory / f"{_series(results[0])}{_PAGE}"
    others = sorted(path for path in directory.glob(f"*{_PAGE}") if path != page)
    for old in others[: max(0, len(others) + 1 - PAGES_KEPT)]:
        old.unlink(missing_ok=True)
    return page


def load_all(directory: Path) -> list[DrillResult]:
    """Load all drill results, oldest first, without request samples. Corrupt files are skipped."""
    return [result for file in _files(directory) if (result := _read(file)) is not None]


def load_latest(directory: Path) -> list[DrillResult]:
    """Load each drill's latest result, oldest first, without request samples. Only those files are read."""
    latest: dict[str, DrillResult] = {}
    for file in reversed(_files(directory)):
        drill = file.stem.split("-", 2)[-1]  # after the date and the time
        if drill not in latest and (result := _read(file)):
            latest[drill] = result
    return [*latest.values()][::-1]


def load_run(directory: Path, run: str) -> list[DrillResult]:
    """Load the results and any retained samples of a drill or suite, by run ID or `latest`. Raises InvalidInput."""
    results = {file: result for file in _files(directory) if (result := _read(file)) is not None}
    wanted = _series([*results.values()][-1]) if results and run == LATEST else run
    matching = [
        from_json(file.read_bytes(), _samples(file))
        for file, result in results.items()
        if wanted in (result.run, _series(result))
    ]
    if not matching:
        raise InvalidInput(
            f"no drill result is stored for the run {run}", hint="kbootstrap drill history lists the runs"
        )
    return matching


def _files(directory: Path) -> list[Path]:
    return sorted(directory.glob(f"*{_RESULT}"))


def _series(result: DrillResult) -> str:
    return result.series or result.run


def _read(file: Path) -> DrillResult | None:
    with suppress(ValueError, OSError):
        return from_json(file.read_bytes())
    return None


def _samples(file: Path) -> Samples:
    try:
        with gzip.open(file.with_suffix(_SAMPLES), "rt", encoding="utf-8") as lines:
            return read_samples(json.loads(next(lines)), lines)
    except OSError, EOFError, ValueError, StopIteration:
        return Samples([])


def _write(file: Path, content: bytes) -> None:
    new = file.with_name(f".{file.name}.new")
    new.write_bytes(content)
    new.replace(file)
