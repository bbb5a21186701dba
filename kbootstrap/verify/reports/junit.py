"""Renders reports as JUnit XML for CI systems, with a test suite per host, for the cluster and for the live checks."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal
from xml.etree import ElementTree

from kbootstrap.verify.reports.report import CaseOutcome, OutcomeStatus, Reason, Report

_NOT_XML = re.compile("[^\t\n\r -\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Characters that XML 1.0 cannot hold, escaped or not."""

Kind = Literal["failure", "error", "skipped"]

_COUNTED: Mapping[Kind, str] = {"failure": "failures", "error": "errors", "skipped": "skipped"}


@dataclass(frozen=True, slots=True)
class CaseProblem:
    """Why a test case did not pass: it failed, had an error, or was skipped."""

    kind: Kind
    message: str
    details: str = ""


@dataclass(frozen=True, slots=True)
class Case:
    """One JUnit test case; `output` becomes its `system-out` element."""

    classname: str
    name: str
    seconds: float
    problem: CaseProblem | None = None
    output: str = ""


def junit(report: Report) -> str:
    """Render a verification report as JUnit XML."""
    suites = {subject: list(map(_to_case, outcomes)) for subject, outcomes in report.by_subject.items()}
    return junit_xml(f"kbootstrap verify {report.cluster}", report.seconds, suites)


def junit_xml(name: str, seconds: float, suites: Mapping[str, Sequence[Case]]) -> str:
    """Render test suites, keyed by name, as JUnit XML."""
    root = ElementTree.Element("testsuites", name=_clean(name), time=f"{seconds:.3f}")
    for suite, cases in suites.items():
        _suite(root, suite, cases)
    ElementTree.indent(root)
    return ElementTree.tostring(root, encoding="unicode", xml_declaration=True) + "\n"


def _to_case(outcome: CaseOutcome) -> Case:
    finding = outcome.finding or Reason("no reason is known")
    problem = None
    if outcome.verdict is OutcomeStatus.FAILED:
        details = "\n".join(f"{name}: {value}" for name, value in finding.details)
        problem = CaseProblem("failure", finding.message, details)
    if outcome.verdict is OutcomeStatus.SKIPPED:
        problem = CaseProblem("skipped", finding.message)
    return Case(f"{outcome.subject}.{outcome.suite}", outcome.title, outcome.seconds, problem)


def _suite(root: ElementTree.Element, name: str, cases: Sequence[Case]) -> None:
    kinds = [case.problem.kind for case in cases if case.problem]
    counts = {counted: str(kinds.count(kind)) for kind, counted in _COUNTED.items()}
    seconds = sum(case.seconds for case in cases)
    attributes = {"name": _clean(name), "tests": str(len(cases)), **counts, "time": f"{seconds:.3f}"}
    suite = ElementTree.SubElement(root, "testsuite", attributes)
    for case in cases:
        _case(suite, case)


def _case(suite: ElementTree.Element, case: Case) -> None:
    element = ElementTree.SubElement(
        suite, "testcase", classname=_clean(case.classname), name=_clean(case.name), time=f"{case.seconds:.3f}"
    )
    if case.problem:
        problem = ElementTree.SubElement(element, case.problem.kind, message=_clean(case.problem.message))
        problem.text = _clean(case.problem.details) or None
    if case.output:
        ElementTree.SubElement(element, "system-out").text = _clean(case.output)


def _clean(text: str) -> str:
    return _NOT_XML.sub("?", text)
