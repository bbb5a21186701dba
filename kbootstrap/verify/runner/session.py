"""Runs one pytest session: the test suites of one host, of the cluster, or of the live checks."""

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.remote import Remote
from kbootstrap.verify.reports.report import LIVE, CaseOutcome, Reason, failed
from kbootstrap.verify.runner.backend import LastCommand, RecordingRemote
from kbootstrap.verify.runner.reporter import OutcomeReporter
from kbootstrap.verify.support.api import ApiAccess

SUITES = Path(__file__).parents[1] / "suites"

_UNUSED_PLUGINS = (
    "debugging doctest junitxml legacypath monkeypatch pastebin recwarn setuponly setupplan stepwise subtests tmpdir"
    " unittest"
)
"""What a user's tests may need, but not our own. Each costs time in every host's session."""


@dataclass(frozen=True, slots=True)
class SessionSpec:
    """What a pytest session of `verify` tests; plain values only, so that it can be sent to another process."""

    subject: str
    suites: tuple[str, ...]
    """Paths relative to the suites directory: `hosts/test_etcd.py`."""
    cluster: Cluster
    hosts: tuple[str, ...]
    """The hosts whose connections the session uses."""
    minimum_days: int
    """The number of days for which certificates must still be valid."""
    now: datetime
    """The time from which `minimum_days` is counted."""
    api: ApiAccess | str = "it was not tried"
    """Access to the API, or the reason why there is none."""
    image: str = ""
    """The reference of the image that live checks run."""
    image_problems: Mapping[str, str] = field(default_factory=dict)
    """Why the image could not be delivered to a host, by host."""
    ends_run: bool = False
    """Whether the verification ends an operation."""
    prefetch: bool = False
    """Whether to run the short commands of a host's suites in one batch. Recordings have each command by itself."""
    user_tests: Path | None = None
    """An entry of `verify.tests`, to run instead of `suites`."""
    selectors: Mapping[str, bool] = field(default_factory=dict)
    """For `user_tests`: the name of each role, group and host of the whole cluster, and whether it has the subject."""


SPEC = pytest.StashKey[SessionSpec]()
REMOTES = pytest.StashKey[Mapping[str, RecordingRemote]]()


def run_session(spec: SessionSpec, remotes: Mapping[str, Remote], on_outcome: Callable[[CaseOutcome], None]) -> None:
    """Run the spec's suites in this process and report each outcome as soon as it is known."""
    log = LastCommand()
    watched = {name: RecordingRemote(remote, log, cache=spec.subject != LIVE) for name, remote in remotes.items()}
    code = pytest.main(
        _arguments(spec), plugins=[_Context(spec, watched), OutcomeReporter(spec.subject, log, on_outcome)]
    )
    if code in (pytest.ExitCode.USAGE_ERROR, pytest.ExitCode.NO_TESTS_COLLECTED):
        on_outcome(
            failed(spec.subject, "session", "the suites can be run", Reason(f"pytest: {pytest.ExitCode(code).name}"))
        )


def _arguments(spec: SessionSpec) -> list[str]:
    suites = (str(SUITES / suite) for suite in spec.suites)
    unused = (f"-pno:{plugin}" for plugin in _UNUSED_PLUGINS.split())
    return [*pytest_options(SUITES), *unused, "--import-mode=importlib", "--capture=no", *suites]


def pytest_options(root: Path) -> list[str]:
    """The pytest options for the tests below `root`, which ignore configuration files and installed plugins."""
    unwanted = ("cacheprovider", "logging", "warnings", "faulthandler", "threadexception", "unraisableexception")
    return [
        *(f"-pno:{plugin}" for plugin in unwanted),
        "--disable-plugin-autoload",
        "--tb=native",  # tracebacks are not shown, and pytest's own are slow to generate
        f"--config-file={os.devnull}",
        f"--rootdir={root}",
        f"--confcutdir={root}",
    ]


@dataclass(frozen=True, slots=True)
class _Context:
    """Gives the suites' fixtures (see their conftest.py) the session's spec and connections."""

    spec: SessionSpec
    remotes: Mapping[str, RecordingRemote]

    def pytest_configure(self, config: pytest.Config) -> None:
        config.stash[SPEC] = self.spec
        config.stash[REMOTES] = self.remotes
