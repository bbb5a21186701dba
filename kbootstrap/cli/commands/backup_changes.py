"""The lines of `backup list` and `status` about continuous backups."""

from collections.abc import Iterator
from datetime import datetime

from rich.markup import escape

from kbootstrap.cli.terminal.formatting import format_duration
lazy from kbootstrap.health.status.backups import Overview

GAP_SHOWN_SECONDS = 24 * 3600
WINDOWS_SHOWN = 12


def describe_period(since: datetime, until: datetime) -> str:
    """Format a period in this machine's time zone, so that `--to` accepts both ends."""
    return " to ".join(time.astimezone().isoformat(timespec="seconds") for time in (since, until))


def describe_windows(overview: Overview, *, wide: bool) -> Iterator[str]:
    """Yield rich markup for the newest restorable periods, or with `wide` for all."""
    for window in overview.windows if wide else overview.windows[:WINDOWS_SHOWN]:
        revisions = f"revisions {window.first_revision} to {window.last_revision}"
        period, locations = describe_period(window.since, window.until), escape(", ".join(window.locations))
        yield f"Any moment from {period} ({revisions}) can be restored from {locations}."
    if not wide and len(overview.windows) > WINDOWS_SHOWN:
        yield f"--wide shows all {len(overview.windows)} periods."


def describe_recorders(overview: Overview) -> Iterator[str]:
    """Yield rich markup for how far each location lags behind etcd, and for each host's errors and recent gap."""
    locations = dict.fromkeys(location for recorder in overview.recorders.values() for location in recorder.lag)
    for location in locations:
        newest = min(
            (recorder for recorder in overview.recorders.values() if location in recorder.lag),
            key=lambda recorder: recorder.lag[location],
        )
        mark = "[red]✗[/]" if location in newest.lagging else "[green]✓[/]"
        where = "the etcd hosts" if location == "local" else location
        yield f"{mark} changes saved to {escape(where)} {format_duration(newest.lag[location])} ago"
    for host, recorder in overview.recorders.items():
        yield from (f"[red]✗[/] {escape(host)}: {escape(error)}" for error in recorder.errors.values())
        if recorder.gap_age is not None and recorder.gap_age < GAP_SHOWN_SECONDS:
            state = "closed by a snapshot" if recorder.waiting is None else "waiting for a snapshot"
            ago = format_duration(recorder.gap_age)
            yield f"[yellow]![/] {escape(host)}: a gap in its changes {ago} ago ({escape(recorder.gap)}), {state}"
