"""Drill results as JUnit XML, with one test case per drill."""

from collections.abc import Sequence

from kbootstrap.drills.reports.text import format_duration, format_limit, format_measured
from kbootstrap.drills.results.result import DrillResult, Verdict
from kbootstrap.verify.reports.junit import Case, CaseProblem, junit_xml


def junit(results: Sequence[DrillResult]) -> str:
    """Render drill results as JUnit XML. A refused or interrupted drill is inconclusive, and counts as an error."""
    cluster = ", ".join(dict.fromkeys(result.cluster for result in results))
    cases = [
        Case(f"drill.{cluster}", result.drill, result.seconds, _problem(result), _output(result)) for result in results
    ]
    return junit_xml(f"kbootstrap drill {cluster}", sum(result.seconds for result in results), {cluster: cases})


def _problem(result: DrillResult) -> CaseProblem | None:
    if result.verdict is Verdict.PASSED:
        return None
    first, *others = result.problems or (str(result.verdict),)
    return CaseProblem("failure" if result.verdict is Verdict.FAILED else "error", first, "\n".join(others))


def _output(result: DrillResult) -> str:
    limits = [
        f"{measurement.limit.what}: {format_measured(measurement)} (allowed: {format_limit(measurement.limit)})"
        for measurement in result.measured
    ]
    return "\n".join([result.title, *limits, f"recovery time: {format_duration(result.recovery)}"])
