"""Runs the user's own testinfra tests, `verify.tests` in the inventory, on one host.

Each path gets its own pytest session and process, so that its modules and fixtures cannot affect any other tests.
"""

import io
import sys
import traceback
from collections.abc import Callable, Generator, Mapping
from contextlib import redirect_stderr
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from testinfra.host import Host

from kbootstrap.engine.selectors import SELECTORS
from kbootstrap.model.sections.verify import TEST_FILES
from kbootstrap.verify.remote import Remote
from kbootstrap.verify.reports.report import USER, CaseOutcome, OutcomeStatus, Reason, failed
from kbootstrap.verify.runner.backend import LastCommand, RecordingRemote, create_host
from kbootstrap.verify.runner.reporter import UNEXPLAINED, OutcomeReporter, suite_name
from kbootstrap.verify.runner.session import SessionSpec, pytest_options


def run_user_tests(path: Path, spec: SessionSpec, remote: Remote, on_outcome: Callable[[CaseOutcome], None]) -> None:
    """Run the tests of a file or directory on the spec's host, in this process, and report each outcome."""
    sys.dont_write_bytecode = True  # no __pycache__ in the user's repository
    directory, log = path if path.is_dir() else path.parent, LastCommand()
    # Without a cache, because a test may poll.
    host = create_host(RecordingRemote(remote, log), spec.cluster.settings.timeouts.scale)
    reporter = _UserReporter(spec.subject, log, on_outcome, directory=directory)
    selection = _HostSelection(host, spec.selectors, reporter)
    arguments = [
        *pytest_options(directory),
        "--capture=fd",  # what a test prints must not end up in the output of --json
        "--continue-on-collection-errors",
        f"--override-ini=python_files={TEST_FILES}",
        str(path),
    ]
    with redirect_stderr(io.StringIO()) as errors:
        code = pytest.main(arguments, plugins=[selection, reporter])
    if reporter.has_module_outcome:
        return
    if code == pytest.ExitCode.NO_TESTS_COLLECTED and not selection.collected:
        reporter.module_failed(path, Reason(f"{path} has no tests", hint="name the test functions `test_…`"))
    elif code in (pytest.ExitCode.USAGE_ERROR, pytest.ExitCode.INTERRUPTED):
        output = errors.getvalue().strip() or None
        reporter.module_failed(path, Reason(f"pytest stopped before all tests of {path} had run", output=output))


@dataclass(eq=False)
class _UserReporter(OutcomeReporter):
    """An OutcomeReporter that also says where in the user's files a test failed, or why a module cannot be loaded."""

    directory: Path = field(kw_only=True)
    has_module_outcome: bool = False

    def module_failed(self, path: Path, reason: Reason) -> None:
        """Report that the tests of a file or directory cannot be run."""
        self._report_module(path, OutcomeStatus.FAILED, reason)

    @pytest.hookimpl(wrapper=True)
    def pytest_load_initial_conftests(self) -> Generator[None]:
        try:
            return (yield)
        except Exception as error:
            self.module_failed(getattr(error, "path", self.directory), self._load_error(error))
            raise

    def pytest_exception_interact(self, node: pytest.Item | pytest.Collector, call: pytest.CallInfo[object]) -> None:
        if call.when == "collect" and call.excinfo is not None:
            self.module_failed(node.path, self._load_error(call.excinfo.value))

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Report a module that skips itself. `pytest_exception_interact` reports errors, because it gets them whole."""
        if report.skipped and isinstance(report.longrepr, tuple):
            reason = Reason(report.longrepr[2].removeprefix("Skipped: "))
            self._report_module(self.directory / report.fspath, OutcomeStatus.SKIPPED, reason)

    def _report_module(self, path: Path, verdict: OutcomeStatus, reason: Reason) -> None:
        self.has_module_outcome = True
        outcome = failed(self.subject, self._suite(path), f"the tests of {path} can be run", reason)
        self.on_outcome(replace(outcome, test="test_module", verdict=verdict))

    def _suite(self, path: Path) -> str:
        return f"{USER}-{suite_name(path)}"

    def _finding(self, error: BaseException) -> Reason:
        if isinstance(error, pytest.FixtureLookupError):
            return Reason(f"there is no fixture named {error.argname}", hint="use `host`, or define it in conftest.py")
        reason, frame = super()._finding(error), self._last_frame(error)
        if frame is None or isinstance(error, pytest.skip.Exception):
            return reason
        message = (frame.line or reason.message) if reason.message == UNEXPLAINED else reason.message
        return replace(reason, message=f"{frame.filename}:{frame.lineno}: {message}")

    def _load_error(self, error: BaseException) -> Reason:
        if str(error).startswith("import file mismatch"):
            return Reason("another Python module has the same name", hint="rename the file")
        cause = error.__cause__ or error  # pytest wraps the error of an import
        if isinstance(cause, SyntaxError):
            return Reason(f"{cause.filename}:{cause.lineno}: {type(cause).__name__}: {cause.msg}")
        frame = self._last_frame(cause)
        place = f"{frame.filename}:{frame.lineno}: " if frame else ""
        is_missing = isinstance(cause, ModuleNotFoundError)
        hint = f"put the module beside the tests, or install it for {sys.executable}" if is_missing else None
        return Reason(f"{place}{type(cause).__name__}: {cause}", hint=hint)

    def _last_frame(self, error: BaseException) -> traceback.FrameSummary | None:
        """Return the innermost frame of the error that is in the user's own files."""
        frames = reversed(traceback.extract_tb(error.__traceback__))
        own = (frame for frame in frames if Path(frame.filename).is_relative_to(self.directory))
        return next((frame for frame in own if "site-packages" not in frame.filename), None)


@dataclass(eq=False)
class _HostSelection:
    """A pytest plugin in place of testinfra's: it provides `host`, and applies each module's `testinfra_hosts`."""

    remote: Host
    selectors: Mapping[str, bool]
    reporter: _UserReporter
    collected: int = 0
    """The number of tests, including those for other hosts."""

    @pytest.fixture(scope="session")
    def host(self) -> Host:
        return self.remote

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        self.collected = len(items)
        modules = {item.path: getattr(item, "module", None) for item in items}
        wanted = {
            path for path, module in modules.items() if self._selects(path, getattr(module, "testinfra_hosts", "all"))
        }
        items[:] = [item for item in items if item.path in wanted]

    def _selects(self, path: Path, value: object) -> bool:
        """Whether a module's `testinfra_hosts` selects this host. An invalid value is reported as a failure."""
        entries = value if isinstance(value, list | tuple | set | frozenset) and value else [value]
        names = [str(entry).removeprefix("ansible://") for entry in entries]
        if unknown := [name for name in names if name.removeprefix("!") not in self.selectors]:
            message = f"testinfra_hosts: unknown host, group or role: {', '.join(unknown)}"
            hint = f"list hosts or groups of the inventory, or roles: {', '.join(SELECTORS)}"
            self.reporter.module_failed(path, Reason(message, hint=hint))
            return False
        included = [self.selectors[name] for name in names if not name.startswith("!")]
        excluded = [self.selectors[name[1:]] for name in names if name.startswith("!")]
        return any(included or [True]) and not any(excluded)
