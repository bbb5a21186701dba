"""The JSON that commands print and that kbootstrap stores, built from the fixtures of the terminal screens."""

import io
import json
from collections.abc import Callable, Mapping
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import Any
from unittest.mock import Mock, patch

from kbootstrap import events
from kbootstrap.artifacts.store import cache
from kbootstrap.backups.rehearse import Rehearsal
from kbootstrap.cli.arguments import options
from kbootstrap.cli.commands import access, backup, bundle, certs, etcd, history, lab, preflight, status, up
from kbootstrap.cli.terminal import console, failures
from kbootstrap.cli.terminal.output import Output
from kbootstrap.drills.results import serialization as drill_results
from kbootstrap.engine import journal, lock
from kbootstrap.errors import CommandFailed, HostsFailed, InvalidInput, Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.planning import saved_plan
from kbootstrap.probes.reports import report as probe_report
from kbootstrap.records import history as run_history
from tests.support.drills import examples
from tests.support.golden import contexts
from tests.support.golden.screens import SCREENS
from tests.support.status.basic import CLUSTER

RUN, TIME, USER = "20261121-034641-ab12", "2026-11-21T03:46:41+00:00", "root@operations"


def _fixture(screen: str, module: ModuleType, show: Callable[..., object]) -> Any:
    """Return the value that a screen passes to the function `show`."""
    with patch.object(module, show.__name__) as mock:
        SCREENS[screen](Output(io.StringIO()))
    return mock.call_args.args[0]


def _printed(command: Callable[..., object], workflow: str, result: object, of: Cluster = CLUSTER) -> str:
    """Run a command with `--json`, with a workflow replaced by its result, and return the standard output."""
    with ExitStack() as stack:
        stack.enter_context(patch.object(options, options.load.__name__, return_value=of))
        stack.enter_context(patch(f"{command.__module__}.{workflow}", return_value=result))
        output = stack.enter_context(redirect_stdout(io.StringIO()))
        command(json_=True)
    return output.getvalue()


def _events() -> str:
    emitted = (
        events.PhaseStarted("etcd", "cp1"),
        events.ChangeMade("etcd", "cp1", "start etcd.service"),
        events.PhaseFinished("etcd", "cp1", 1.5, 2, "timed out"),
        events.Progress("kubelet 1.36.4", 1, 2, "steps", "cp1"),
        events.Note("swap is on", "cp1", "warning"),
    )
    with TemporaryDirectory() as directory, patch("time.monotonic", return_value=0.0):
        with journal.log_events(Path(directory), RUN, events.ignore) as emit:
            for event in emitted:
                emit(event)
        return "\n".join((*map(console.as_json, emitted), Path(directory, f"{RUN}.jsonl").read_text()))


def _host_files() -> str:
    """Return the JSON in the commands that write a host's journal and the lock's owner file."""
    connection = Mock()
    journal.append_to_journals(
        {"cp1": connection}, journal.JournalEntry(RUN, TIME, USER, "up", "failed", 2, 1.5, "timed out")
    )
    commands = (connection.run.call_args.args[0], lock._hold_command(lock.LockOwner(USER, RUN, "up", TIME)))
    return "\n".join(command[command.index('{"') : command.index('"}') + 2] for command in commands)


def _cache_index() -> str:
    with TemporaryDirectory() as directory:
        file = Path(directory, "index.json")
        with cache.Index(file).change() as entries:
            entries["key"] = cache.Entry("pause", "3.10", "image", "0" * 64, 1, 2, "pause:3.10", "built")
        return json.dumps(json.loads(file.read_text()))


def _error() -> str:
    failed = CommandFailed("failed", host="cp1", command="false", output="text", hint="try again")
    invalid = InvalidInput("invalid", problems=[Problem("unknown key", "inventory.yml", 1, 2)])
    return "\n".join(map(failures.failure_as_json, (HostsFailed("1 host failed", [failed]), invalid)))


def _history() -> str:
    past = run_history.History(_fixture("history", history, history.show), {})
    return _printed(history.history, "read_history", past)


def _saved_plan() -> str:
    plan = _fixture("plan", up, up.show_plan)
    saved = json.loads(saved_plan.to_saved_plan(CLUSTER, plan).to_json())
    return "\n".join(map(json.dumps, ({**saved, "made": TIME}, up.plan_value(plan))))


def _probe_report() -> str:
    probed = probe_report.Report.of("Upgrade", [("Kubernetes", "1.37.1")], examples.observed({"api": 0.1}, missing=1))
    return json.dumps(json.loads(probe_report.as_json(probed)))


OUTPUTS: Mapping[str, Callable[[], str]] = {
    "access-list": lambda: _printed(
        access.list_,
        "list_kubeconfigs",
        _fixture("access-list", access, access.show),
    ),
    "backup-list": lambda: _printed(
        backup.list_,
        "list_backups",
        _fixture("backup-list", backup, backup.show),
        contexts.cluster(CLUSTER.hosts, {"backup": contexts.SECTION}),
    ),
    "backup-verify": lambda: _printed(
        backup.verify, "verify_backups", _fixture("backup-verify", backup, backup.show_copies)
    ),
    "bundle-show": lambda: json.dumps(json.loads(_fixture("bundle-show", bundle, bundle.show_contents).to_json())),
    "cache-index": _cache_index,
    "certs-check": lambda: _printed(
        certs.check, "check_certificates", _fixture("certs-check", certs, certs.show_certificates)
    ),
    "drill-result": lambda: json.dumps(drill_results.as_value(examples.result())),
    "error": _error,
    "etcd-status": lambda: _printed(etcd.status, "read_status", _fixture("etcd-status", etcd, etcd.show_members)),
    "events": _events,
    "history": _history,
    "host-files": _host_files,
    "lab-status": lambda: _printed(lab.status, "Lab.status", _fixture("lab-status", lab, lab.show)),
    "plan": _saved_plan,
    "preflight": lambda: _printed(
        preflight.preflight, "run_preflight", _fixture("preflight", preflight, preflight.show)
    ),
    "probe-report": _probe_report,
    "rehearsal": Rehearsal("demo-20261121T010000Z-cp1", TIME, USER, True, 1.5, 2, 3, True, {"secrets": 4}).as_json,
    "status": lambda: _printed(status.status, "_read_status", _fixture("status", status, status.show_status)),
}
"""Functions that return JSON lines, by the name of their golden file."""
