"""Converts pytest's reports to readable outcomes: what was expected, what was found, and where."""

import inspect
from collections.abc import Callable, Generator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.masking.text import mask
from kbootstrap.verify.reports.report import CaseOutcome, OutcomeStatus, Reason, failed
from kbootstrap.verify.runner.backend import LastCommand

SHOWN_OUTPUT = 2000
"""Characters of a command's output to show for a failed test, taken from the end, where errors appear."""

SHOWN_VALUE = 500
"""The maximum number of characters to show of an expected or found value."""

UNEXPLAINED = "the check failed"
"""The message for an assertion that has none."""

_COMMAND_FAILED = ("Unexpected exit code", "Unexpected output")
"""How testinfra's own errors begin."""

_OPERATORS = {
    "==": "{}",
    "is": "{}",
    "!=": "anything but {}",
    "in": "one of {}",
    "not in": "none of {}",
    "<=": "at most {}",
    ">=": "at least {}",
    "<": "less than {}",
    ">": "more than {}",
}


@dataclass(slots=True, eq=False)
class OutcomeReporter:
    """A pytest plugin that passes each test's result to `on_outcome` and suppresses pytest's own output."""

    subject: str
    log: LastCommand
    on_outcome: Callable[[CaseOutcome], None]
    _compared: tuple[str, object, object] | None = None
    _reported: list[BaseException] = field(default_factory=list)
    """Setup errors that were already reported: pytest raises the same error for every test that uses the fixture."""

    @pytest.hookimpl(trylast=True)
    def pytest_configure(self, config: pytest.Config) -> None:
        config.pluginmanager.unregister(name="terminalreporter")

    def pytest_runtest_logstart(self) -> None:
        self.log.last, self._compared = None, None

    def pytest_assertrepr_compare(self, op: str, left: object, right: object) -> None:
        """Record both sides of a failed comparison, to show them as expected and found."""
        self._compared = (op, left, right)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if (report.when == "call" or not report.passed) and not _is_empty(call):
            self.on_outcome(self._outcome(item, report, call))
        return report

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            message = str(report.longrepr).strip().splitlines()[-1]
            self.on_outcome(failed(self.subject, "session", f"{report.nodeid} can be loaded", Reason(message)))

    def pytest_internalerror(self, excinfo: pytest.ExceptionInfo[BaseException]) -> bool:
        self.on_outcome(failed(self.subject, "session", "pytest completes", Reason(excinfo.exconly(tryshort=True))))
        return True

    def _outcome(self, item: pytest.Item, report: pytest.TestReport, call: pytest.CallInfo[None]) -> CaseOutcome:
        verdict, finding = OutcomeStatus(report.outcome), None
        if call.excinfo is not None:
            verdict, finding = self._classify(verdict, call.excinfo.value, in_setup=report.when == "setup")
        return CaseOutcome(
            subject=self.subject,
            suite=self._suite(item.path),
            test=item.name if report.when != "teardown" else f"{item.name}:teardown",
            title=title(item) if report.when != "teardown" else f"cleanup succeeds after: {title(item)}",
            verdict=verdict,
            seconds=round(call.duration, 3),
            finding=finding,
        )

    def _suite(self, path: Path) -> str:
        return suite_name(path)

    def _classify(
        self, verdict: OutcomeStatus, error: BaseException, *, in_setup: bool
    ) -> tuple[OutcomeStatus, Reason]:
        if any(error is reported for reported in self._reported):
            return OutcomeStatus.SKIPPED, Reason("a prerequisite failed; an earlier test reports it")
        if isinstance(error, Unreachable) and error.host == self.subject:
            return OutcomeStatus.SKIPPED, Reason("the host no longer responds; another test reports it")
        if in_setup and verdict is OutcomeStatus.FAILED:
            self._reported.append(error)
        return verdict, self._finding(error)

    def _finding(self, error: BaseException) -> Reason:
        match error:
            case pytest.skip.Exception():
                return Reason(error.msg or "skipped")
            case pytest.fail.Exception():
                return self._with_command(error.msg or "failed")
            case AssertionError() | RuntimeError() if str(error).startswith(_COMMAND_FAILED):
                return self._with_command("a command failed")
            case AssertionError():
                return self._assertion(str(error))
            case KbootstrapError():
                return replace(Reason.of(error), message=str(error), output=_tail(error.output or ""))
            case _:
                first_line = str(error).strip().partition("\n")[0]
                description = ": ".join(filter(None, (type(error).__name__, first_line)))
                return self._with_command(f"the test could not be run: {description}")

    def _assertion(self, text: str) -> Reason:
        """Convert a failed assertion to a Reason; `text` is its message, followed by pytest's own explanation."""
        message = text.partition("\nassert ")[0]
        if message.startswith("assert "):
            message = UNEXPLAINED
        if self._compared is None:
            return self._with_command(message)
        op, left, right = self._compared
        if op in ("in", "not in") and isinstance(right, str):
            expected = f"text {'with' if op == 'in' else 'without'} {format_value(left)}"
            return self._with_command(message, expected, format_value(mask(right)))
        return self._with_command(
            message, _OPERATORS.get(op, f"{op} {{}}").format(format_value(right)), format_value(left)
        )

    def _with_command(self, message: str, expected: str | None = None, found: str | None = None) -> Reason:
        """Return a failure Reason with the last command run on a host, and its output unless `found` is given."""
        last = self.log.last
        if last is None:
            return Reason(message, expected, found)
        first, more, _ = last.command.partition("\n")
        command = f"{first} …" if more else first
        if found is not None:
            return Reason(message, expected, found, command)
        output = "\n".join(part for part in (last.text, last.errors) if part) or f"(exit code {last.exit_code})"
        return Reason(message, command=command, output=_tail(output))


def _is_empty(call: pytest.CallInfo[None]) -> bool:
    """Whether this is pytest's placeholder for a test with an empty parameter set."""
    error = call.excinfo.value if call.excinfo else None
    return isinstance(error, pytest.skip.Exception) and (error.msg or "").startswith("got empty parameter set")


def suite_name(path: Path) -> str:
    """Return the name of a test module's suite: `control-plane` for test_control_plane.py."""
    return path.stem.removeprefix("test_").replace("_", "-")


def title(item: pytest.Item) -> str:
    """Return a test's title: the first line of its docstring, followed by its parameter ID."""
    function = getattr(item, "function", None)
    text = (inspect.getdoc(function) or item.name).partition("\n")[0].rstrip(".")
    callspec = getattr(item, "callspec", None)
    return f"{text}: {callspec.id}" if callspec is not None else text


def format_value(value: object) -> str:
    """Format an expected or found value for a test failure: collections comma-separated, long text truncated."""
    if isinstance(value, Mapping):
        text = ", ".join(f"{key}: {format_value(item)}" for key, item in value.items())
    elif isinstance(value, AbstractSet):
        text = ", ".join(sorted(map(format_value, value)))
    elif isinstance(value, list | tuple):
        text = ", ".join(map(format_value, value))
    else:
        text = str(value)
    return (text or "nothing") if len(text) <= SHOWN_VALUE else f"{text[:SHOWN_VALUE]} …"


def _tail(output: str) -> str | None:
    output = mask(output).strip()  # before it is cut, which could make a secret unrecognizable
    return (output if len(output) <= SHOWN_OUTPUT else f"… {output[-SHOWN_OUTPUT:]}") or None
