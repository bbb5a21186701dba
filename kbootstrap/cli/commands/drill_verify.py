"""Steady-state checks before and after drills, using the testinfra tests of `verify`."""

from dataclasses import replace
from typing import TYPE_CHECKING

from kbootstrap.errors import Advice, PreflightFailed, Problem

if TYPE_CHECKING:
    from kbootstrap.drills.results.result import DrillResult
    from kbootstrap.events import Sink
    from kbootstrap.model.cluster import Cluster
    from kbootstrap.verify.reports.report import Report


def verify_before(cluster: "Cluster", emit: "Sink") -> "Report":
    """Verify the hosts and the cluster. Raises PreflightFailed if they do not match the inventory."""
    report = _run_verify(cluster, emit)
    if not report.ok:
        raise PreflightFailed(
            "the hosts do not match the inventory, so no drill was started",
            [Problem(failure) for failure in _failures(report)],
            hint=Advice("run {} for details, or pass --no-verify to run the drills anyway", "verify"),
        )
    return report


def verify_after(cluster: "Cluster", before: "Report", last: "DrillResult", emit: "Sink") -> "DrillResult":
    """Rerun `verify` after the drills, and return the last drill's result, failed if any test now fails."""
    from kbootstrap.drills.results.result import Verdict

    after = _run_verify(cluster, emit)
    counts = f"{before.passed} tests of `verify` passed before the drills, {after.passed} after them"
    problems = tuple(f"after the drills: {failure}" for failure in _failures(after))
    failed = problems and last.verdict is Verdict.PASSED
    return replace(
        last,
        verdict=Verdict.FAILED if failed else last.verdict,
        problems=(*last.problems, *problems),
        remarks=(*last.remarks, counts),
    )


def _run_verify(cluster: "Cluster", emit: "Sink") -> "Report":
    """Run the `verify` tests, except those that start pods: the drill probes already start their own."""
    from kbootstrap.verify import verification

    verification.prepare()
    return verification.verify_cluster(cluster, verification.scope(cluster, (), live=False), emit)


def _failures(report: "Report") -> list[str]:
    return [f"{one.subject}: {one.suite}: {one.title}" for one in report.failures]
