"""The probe report as a self-contained HTML file, about 100 kB whether the run took ten minutes or hours."""

from kbootstrap.probes.recording import ProberStats
from kbootstrap.probes.reports.drawing import ChartEvent, Drawing
from kbootstrap.probes.reports.report import Report, passed_checks
from kbootstrap.probes.reports.summary import milliseconds, phases_at
from kbootstrap.render.renderer import render_file

MAX_FAILURES = 400
"""The maximum number of rows in the failure table; the JSON report lists all failures."""


def html(report: Report) -> bytes:
    """Render the probe report as a self-contained HTML file."""
    observation, summary = report.seen, report.summary
    failures = _failures(report)
    resolution = [("Resolution", f"{summary.resolution:.2f} s")] if summary.resolution else []
    return render_file(
        "probes/report.html.j2",
        title=report.title,
        verdict=report.verdict,
        summary=summary,
        subtitle=f"{observation.started:%Y-%m-%d %H:%M:%S} UTC · {round(summary.seconds, 3)} s",
        facts=(*report.facts, *resolution),
        proofs=tuple(passed_checks(summary)),
        failures=tuple(failures[:MAX_FAILURES]),
        failures_left_out=max(0, len(failures) - MAX_FAILURES),
        drawn=Drawing.of(observation, summary.probes, [ChartEvent(mark.at, mark.text) for mark in observation.marks]),
        prober=describe_prober(summary.account),
    )


def describe_prober(account: ProberStats) -> str:
    """Describe the prober's own CPU usage and lag."""
    return f"{account.cpu:.0%} of a core, at most {milliseconds(account.late)} behind schedule"


def _failures(report: Report) -> list[tuple[str, ...]]:
    """List the failed requests in chronological order: time, probe, latency, reason and running phases."""
    observation = report.seen
    failures = sorted(
        ((failure, probe.name) for probe in report.summary.probes for failure in probe.failures),
        key=lambda pair: pair[0].began,
    )
    return [
        (
            f"{failure.began - observation.began:.3f} s",
            name,
            milliseconds(failure.seconds),
            failure.reason,
            ", ".join(phases_at(observation.spans, failure.began)),
        )
        for failure, name in failures
    ]
