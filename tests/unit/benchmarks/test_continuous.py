"""The arithmetic of the benchmark of continuous backups."""

from dataclasses import replace

import pytest

from benchmarks.continuous import IDLE, ON, Window, rows, with_latency, with_storage
from benchmarks.page import PAGE, with_tables
from kbootstrap.errors import CheckFailed
from tests.support.drills.stage import track

BEGAN = 1_800_000_000
WINDOW = Window(BEGAN, 1.0, 2.0, 10.0)


def segment(since: int, until: int) -> str:
    return f"{(BEGAN + since) * 1000}-{(BEGAN + until) * 1000}-1-2-{'0' * 16}-abc-cp1.gz.age"


def test_storage_is_extrapolated_from_the_segments_within_the_periods() -> None:
    sizes = {segment(-30, 1): 10**9, segment(1, 16): 10**3, segment(16, 110): 10**9, segment(110, 170): 10**6, "x": 1}
    windows = {IDLE: [WINDOW], ON: [replace(WINDOW, began=BEGAN + 100), replace(WINDOW, began=BEGAN + 160)]}
    sizes[segment(111, 171)], steady = 10**6, (BEGAN + 100, BEGAN + 190)
    found = with_storage(windows, sizes, steady)
    assert (found[IDLE][0].objects_per_day, found[IDLE][0].megabytes_per_day) == (5760, pytest.approx(5.76))
    assert (found[ON][0].copies, found[ON][0].megabytes_per_day) == (2, 2880)
    with pytest.raises(CheckFailed, match="no recorded changes"):
        with_storage(windows, {}, steady)


def test_latency_is_reported_only_at_the_full_rate() -> None:
    writes = track("write-kept", [number / 50 for number in range(100)], seconds=0.004)
    assert with_latency(WINDOW, writes, 0, 2).p99 == 4
    with pytest.raises(CheckFailed, match="only 25 writes a second"):
        with_latency(WINDOW, writes, 0, 4)


def test_only_its_own_table_is_replaced() -> None:
    before = PAGE.read_text()
    windows = {"idle": [WINDOW], "busy": [WINDOW, Window(BEGAN, 1.0, 4.0, 10.0)]}
    page = with_tables(before, [], {}, {"continuous": rows(windows)})
    assert "| CPU of the recorder, per host (%) | 2 | 3 (2 .. 4) |" in page
    marker = "<!-- measured: continuous -->"
    assert page.partition(marker)[0] == before.partition(marker)[0]
