"""Saving and loading drill results on the control machine."""

from collections.abc import Sequence
from dataclasses import fields, replace
from datetime import timedelta
from pathlib import Path

import pytest

from kbootstrap.drills.reports.page import html
from kbootstrap.drills.results import store as module
from kbootstrap.drills.results.result import DrillResult
from kbootstrap.drills.results.serialization import with_relative_times
from kbootstrap.drills.results.store import load_all, load_latest, load_run, page_file, save_result
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.formats import json_fields
from kbootstrap.probes.recording import Observation
from kbootstrap.probes.samples import Samples
from tests.support.drills.examples import cut_short, leader, lossy, refused, result, suite


def without_samples(found: DrillResult) -> DrillResult:
    since = with_relative_times(found)
    return replace(
        since, interval=0.02 if found.seen else None, seen=since.seen and replace(since.seen, samples=Samples([]))
    )


def test_all_fields_are_stored() -> None:
    assert {field.name for field in fields(DrillResult)} == set(json_fields(DrillResult))
    # A drill stores the budgets with its measurements.
    assert {field.name for field in fields(Observation)} - {"samples", "budgets"} == set(json_fields(Observation))


@pytest.mark.parametrize("made", [result(), leader(), refused(), cut_short(), lossy()])
def test_a_saved_result_can_be_loaded(made: DrillResult, tmp_path: Path) -> None:
    save_result(made, tmp_path)
    save_result(made, tmp_path)
    assert load_all(tmp_path) == [without_samples(made)]
    (again,) = load_run(tmp_path, "latest")
    assert again.outage == made.outage
    assert html([again]) == html([made])
    if made.seen is not None:
        assert again.seen is not None
        assert again.seen.samples.seen == {"write-kept-0000001": 0.5}
        assert again.seen.samples.interruptions == [(1.0, "silent")]


def test_a_series_is_loaded_as_a_whole(tmp_path: Path) -> None:
    first, second, third = result(day=0), replace(leader(), run="r2", series="20261121-100000-abcd"), result(day=2)
    for made in (first, second, third):
        save_result(made, tmp_path)
    assert drills(load_run(tmp_path, "20261121-100000-abcd")) == ["vip-power-off", "scheduler-leader-kill"]
    assert drills(load_run(tmp_path, "r2")) == ["scheduler-leader-kill"]
    assert [one.run for one in load_run(tmp_path, "latest")] == [third.run]
    (tmp_path / save_result(third, tmp_path)).unlink()
    assert (
        drills(load_latest(tmp_path))
        == drills(load_run(tmp_path, "latest"))
        == ["vip-power-off", "scheduler-leader-kill"]
    )


def test_a_failed_drill_is_the_latest_of_its_kind_until_it_runs_again(tmp_path):
    failed = result(reads=3.4)
    for minutes, made in enumerate((failed, leader(), leader())):
        save_result(replace(made, run=f"r{minutes}", began=failed.began + timedelta(minutes=2 * minutes)), tmp_path)
    assert [(one.run, one.verdict) for one in load_latest(tmp_path)] == [("r0", "failed"), ("r2", "passed")]


def drills(results: Sequence[DrillResult]) -> list[str]:
    return [one.drill for one in results]


def test_an_unknown_run_is_an_error(tmp_path: Path) -> None:
    assert load_latest(tmp_path / "none") == []
    for run in ("r1", "latest"):
        with pytest.raises(InvalidInput, match="no drill result is stored for the run"):
            load_run(tmp_path / "none", run)


def test_a_corrupt_file_is_skipped(tmp_path: Path) -> None:
    save_result(result(), tmp_path)
    damaged = save_result(leader(), tmp_path)
    damaged.write_text(damaged.read_text()[:100])
    assert [one.drill for one in load_all(tmp_path)] == ["vip-power-off"]
    assert [one.drill for one in load_latest(tmp_path)] == ["vip-power-off"]


@pytest.mark.parametrize("key", ["verdict", "started", "at", "acknowledged"])
def test_a_file_with_an_invalid_value_is_skipped(key: str, tmp_path: Path) -> None:
    file = save_result(result(), tmp_path)
    file.write_text(file.read_text().replace(f'"{key}":', f'"{key}": "invalid", "former":'))
    assert load_all(tmp_path) == []


def test_only_the_newest_samples_are_retained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "SAMPLES_KEPT", 2)
    made = [result(day=day) for day in range(4)]
    for one in made:
        save_result(one, tmp_path)
    assert len(list(tmp_path.glob("*.samples.gz"))) == 2
    assert len(load_all(tmp_path)) == 4
    old = load_run(tmp_path, made[0].run)
    assert old == [without_samples(made[0])]
    assert "all present" in html(old).decode()


def test_corrupt_samples(tmp_path: Path) -> None:
    file = save_result(result(), tmp_path)
    samples = file.with_suffix(".samples.gz")
    for content in (b"", b"nonsense", samples.read_bytes()[:100]):
        samples.write_bytes(content)
        assert load_run(tmp_path, "latest") == [without_samples(result())]


def test_sample_files_are_small(tmp_path: Path) -> None:
    assert save_result(result(), tmp_path).with_suffix(".samples.gz").stat().st_size < 200_000


def test_an_unwritable_directory_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "drills").write_text("")
    with pytest.raises(CommandFailed) as caught:
        save_result(result(), tmp_path / "drills")
    assert "XDG_STATE_HOME" in str(caught.value.hint)


def test_old_pages_are_deleted(tmp_path: Path) -> None:
    for number in range(module.PAGES_KEPT + 5):
        page_file(tmp_path, [replace(refused(), run=f"r{number:02}")]).write_text("")
        page_file(tmp_path, [replace(refused(), run="x", series=f"r{number:02}")]).write_text("again")
    pages = sorted(page.name for page in tmp_path.iterdir())
    assert len(pages) == module.PAGES_KEPT
    assert (pages[0], pages[-1]) == ("r05.html", "r24.html")


def test_a_whole_suite_is_saved(tmp_path: Path) -> None:
    for one in suite():
        save_result(one, tmp_path)
    assert len(load_all(tmp_path)) == len(suite())
