"""A healthy cluster as it was recorded (see record.py), which tests can break in one place."""

import copy
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.components.cluster.policy_default import decline
from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.kube.client import ApiError
from kbootstrap.kube.tls import Credentials
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.load import load_inventory
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Result
from kbootstrap.verify.reports.report import CaseOutcome, OutcomeStatus
from kbootstrap.verify.runner.session import SessionSpec, run_session
from kbootstrap.verify.support import kube
from kbootstrap.verify.support.api import ApiAccess
from kbootstrap.verify.support.kube import Object
from tests.support.golden.contexts import TOPOLOGIES

DIRECTORY = Path(__file__).parent / "recorded"
ACCESS = ApiAccess(1, Credentials("", ""))


def recorded(name: str) -> Any:
    return json.loads((DIRECTORY / f"{name}.json").read_text())


def recorded_cluster(**settings: object) -> Cluster:
    """The cluster of the recordings, as `verify` sees it: its nodes have no kube-router."""
    return decline(load_inventory(DIRECTORY / "inventory.yml", environ={}, local=False))


def with_addons() -> Cluster:
    """The recorded cluster, if it had every add-on."""
    of = recorded_cluster()
    return replace(of, settings=of.settings.model_copy(update={"addons": TOPOLOGIES["addons"].settings.addons}))


@dataclass(frozen=True)
class Answer:
    """The result that replaces the recorded one for commands that match `pattern`."""

    pattern: str
    stdout: str = ""
    exit_code: int = 0
    stderr: str = ""
    lost: bool = False


@dataclass
class RecordedHost:
    """A Remote that replays the recording, except for injected faults. An unrecorded command is a bug in the test."""

    name: str
    answers: Mapping[str, Sequence[Any]]
    broken: Sequence[Answer] = ()
    commands: list[str] = field(default_factory=list)
    allowed: set[float] = field(default_factory=set)
    """The timeouts that commands were given, in seconds."""

    def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        self.commands.append(command)
        self.allowed.add(timeout)
        for answer in self.broken:
            if re.search(answer.pattern, command):
                if answer.lost:
                    raise Unreachable("the connection was lost", host=self.name)
                return self._result(command, answer.exit_code, answer.stdout, answer.stderr)
        assert command in self.answers, f"not recorded on {self.name}: {command}"
        return self._result(command, *self.answers[command])

    def run_script(self, script: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        return self.run(script, timeout=timeout)

    def _result(self, command: str, code: int, stdout: str, stderr: str) -> Result:
        return Result(self.name, command, code, stdout.encode(), stderr.encode(), 0.0)


def recorded_host(name: str, *broken: Answer) -> RecordedHost:
    return RecordedHost(name, recorded("hosts")[name], broken)


@dataclass
class RecordedKube:
    """A Kube that has the recorded objects."""

    objects: dict[str, Object] = field(default_factory=lambda: recorded("api"))
    headers: Mapping[str, str] = field(default_factory=dict)

    def get(self, path: str, **query: str) -> Object:
        if path.endswith("/secrets/credential"):
            return {"data": {"token": "dDBrZW4="}}
        is_of_store = re.match("/api/v1/namespaces/(monitoring|logs)/services/.*/proxy", path)
        if is_of_store and self.headers != {"X-Kbootstrap-Authorization": "Bearer t0ken"}:
            raise ApiError(f"GET {path}", 401, b"{}")
        if path not in self.objects:
            raise ApiError(f"GET {path}", 404, json.dumps({"message": f"{path} not found"}).encode())
        return self.objects[path]

    def text(self, path: str) -> str:
        return str(self.get(path))

    def items(self, path: str, **query: str) -> list[Object]:
        found: list[Object] = self.get(path)["items"]
        return found


def recorded_kube() -> RecordedKube:
    objects = copy.deepcopy(recorded("api"))
    now = datetime.now(UTC).isoformat()
    for path, value in objects.items():
        if "/leases/" in path:
            value["spec"]["renewTime"] = now
    return RecordedKube(objects)


def use_kube(monkeypatch: pytest.MonkeyPatch, api: object) -> None:
    """Use this API as the suites' `api` fixture."""
    monkeypatch.setattr(kube, "create_client", lambda _access, _scale: api)


def outcomes_of(
    subject: str,
    suites: Sequence[str],
    hosts: Mapping[str, RecordedHost],
    *,
    cluster: Cluster | None = None,
    api: ApiAccess | str = ACCESS,
    minimum_days: int = 14,
    now: datetime | None = None,
    image_problems: Mapping[str, str] | None = None,
) -> list[CaseOutcome]:
    """Run suites in this process."""
    outcomes: list[CaseOutcome] = []
    job = SessionSpec(
        subject=subject,
        suites=tuple(suites),
        cluster=cluster or recorded_cluster(),
        hosts=tuple(hosts),
        minimum_days=minimum_days,
        now=now or datetime.fromisoformat(recorded("meta")["recorded"]),
        api=api,
        image="agnhost:1",
        image_problems=image_problems or {},
    )
    run_session(job, hosts, outcomes.append)
    return outcomes


def failed_tests(outcomes: Sequence[CaseOutcome]) -> set[str]:
    return {outcome.test for outcome in outcomes if outcome.verdict is OutcomeStatus.FAILED}


def functions(outcomes: Sequence[CaseOutcome]) -> set[str]:
    """The test names by suite, without their parameters."""
    return {f"{outcome.suite}.{outcome.test.partition('[')[0]}" for outcome in outcomes}


__all__ = [
    "ACCESS",
    "Answer",
    "KbootstrapError",
    "RecordedHost",
    "RecordedKube",
    "failed_tests",
    "functions",
    "outcomes_of",
    "recorded",
    "recorded_cluster",
    "recorded_host",
    "recorded_kube",
    "use_kube",
    "with_addons",
]
