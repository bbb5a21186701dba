"""Runs Kubernetes' conformance tests in the cluster with hydrophone, and converts their results to a report."""

import os
import re
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from xml.etree import ElementTree

from kbootstrap.artifacts.process import run_tool
from kbootstrap.components.node.kubelet import taints
from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import Advice, ArtifactError, CheckFailed, Unreachable
from kbootstrap.events import Note, Progress, Sink
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.model.cluster import Cluster, Taint
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.planning.artifacts import release_of
from kbootstrap.planning.local_commands import local_binary
from kbootstrap.private import private_dir
from kbootstrap.verify.reports.report import CLUSTER, CaseOutcome, OutcomeStatus, Reason, Report
from kbootstrap.verify.support.api import USER, ApiAccess, open_api

NAMESPACE = "kbootstrap-conformance"
CONFORMANCE = r"\[Conformance\]"
HARMFUL = r"\[Disruptive\]|\[Serial\]"
"""These tests taint or fill nodes, which evicts or preempts the pods of applications."""

RUN_SECONDS = 12 * 3600
"""All tests take about two hours. The client certificate is valid for a day."""
CLEANUP_SECONDS = 300

_RESULTS = "junit_01.xml"
_PROGRESS = re.compile(r"Progress: (\d+)/(\d+) tests")
_SIG = re.compile(r"\[(sig-[a-z-]+)\]")
_NOT_SELECTED = ("skipped", "pending")
"""Ginkgo's messages for tests that it did not start. A test that skips itself adds its reason."""
_TEST = "[It] "
"""The prefix of a test's name in Ginkgo's report. Other entries are the suite's setup and teardown."""


@dataclass(frozen=True, slots=True)
class Selection:
    """Regular expressions for the names of the tests to run and to skip, and further arguments for hydrophone."""

    focus: str = CONFORMANCE
    skip: str = ""
    arguments: tuple[str, ...] = ()


def run_conformance(cluster: Cluster, selection: Selection, emit: Sink) -> Report:
    """Run the selected tests, after removing what an earlier run left. Raises CheckFailed if there are no results."""
    began, binary = time.monotonic(), local_binary(cluster, release_of(cluster).ref("hydrophone"), emit)
    results = state_dir(cluster.name) / "conformance" / f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
    with ExitStack() as stack:
        connections, _ = stack.enter_context(connect_reachable(cluster, cluster.control_planes))
        api = open_api(cluster, connections, stack)
        if isinstance(api, str):
            raise Unreachable(f"cannot reach the API: {api}", hint=Advice("run {}", "status"))
        kubeconfig = _write_kubeconfig(cluster, api, stack.enter_context(private_dir()))

        def show_progress(line: str) -> None:
            if counts := _PROGRESS.search(line):
                emit(Progress("tests", int(counts[1]), int(counts[2]), "steps"))

        def hydrophone(seconds: float, *arguments: str) -> None:
            common = (f"--kubeconfig={kubeconfig}", f"--namespace={NAMESPACE}", f"--output-dir={results}")
            run_tool(
                ["sh", "-c", 'exec "$@" >&2', "sh", binary, *common, *arguments],  # progress is on stdout
                kubeconfig.parent,
                os.environ,
                seconds * cluster.settings.timeouts.scale,
                subject="hydrophone",
                action="the run",
                on_line=show_progress,
            )

        try:
            hydrophone(CLEANUP_SECONDS, "--cleanup")
            emit(Note(f"follow the tests with: kubectl -n {NAMESPACE} logs --follow e2e-conformance-test"))
            hydrophone(RUN_SECONDS, *hydrophone_arguments(cluster, selection))
        except ArtifactError as error:
            if not any(outcome.verdict is OutcomeStatus.FAILED for outcome in read_results(results)):
                hint = "the nodes must be able to pull from registry.k8s.io: see `kbootstrap manual verify conformance`"
                raise CheckFailed(error.message, output=error.output, hint=hint) from error
        finally:
            with suppress(ArtifactError):  # the next run tries again
                hydrophone(CLEANUP_SECONDS, "--cleanup")
    outcomes = tuple(read_results(results))
    if all(outcome.verdict is OutcomeStatus.SKIPPED for outcome in outcomes):
        raise CheckFailed(f"no test ran: none matches {selection.focus}, or all were skipped", hint=f"see {results}")
    return Report(
        cluster.name, outcomes, time.monotonic() - began, (*_left_out(cluster), f"The logs are in {results}.")
    )


def hydrophone_arguments(cluster: Cluster, selection: Selection) -> Sequence[str]:
    """Return hydrophone's arguments for the selected tests."""
    skip = "|".join(filter(None, (HARMFUL if cluster.settings.drills.production else "", selection.skip)))
    # The tests wait until all nodes are schedulable, except those with the control-plane taint.
    tainted = sum(_repels(node.taints) for node in cluster.nodes)
    # Only the first of several parallel processes counts the nodes; the others would skip the tests that need two.
    schedulable = sum(not _repels(taints(node)) for node in cluster.nodes)
    nodes = f"--allowed-not-ready-nodes={tainted},--num-nodes={schedulable}"
    return (
        f"--focus={selection.focus}",
        f"--skip={skip}",
        f"--extra-args=--dns-domain={cluster.settings.network.domain},{nodes}",
        *selection.arguments,
    )


def _repels(taints: Iterable[Taint]) -> bool:
    return any(taint.effect != "PreferNoSchedule" for taint in taints)


def _left_out(cluster: Cluster) -> Iterator[str]:
    if cluster.settings.drills.production:
        yield "Tests marked Disruptive or Serial evict pods, and run only with `drills: {production: false}`."


def _write_kubeconfig(cluster: Cluster, api: ApiAccess, directory: Path) -> Path:
    path, credentials = directory / "kubeconfig", api.credentials
    text = kubeconfig_text(
        server_url=f"https://127.0.0.1:{api.port}",
        cluster_name=cluster.name,
        user=USER.common_name,
        ca=credentials.ca.encode(),
        certificate=credentials.certificate.encode(),
        key=credentials.key.encode(),
    )
    path.write_text(text)
    return path


def read_results(directory: Path) -> Iterator[CaseOutcome]:
    """Yield the selected tests, and the failures of the suite's setup; nothing if there is no complete report."""
    try:
        root = ElementTree.parse(directory / _RESULTS)  # noqa: S314 - expat limits entity expansion
    except OSError, ElementTree.ParseError:
        return
    for case in root.iter("testcase"):
        name = case.get("name", "")
        problem = next((child for child in case if child.tag in ("failure", "error")), None)
        skipped = next((child.get("message", "") for child in case.iter("skipped")), None)
        if problem is None and (skipped in _NOT_SELECTED or not name.startswith(_TEST)):
            continue
        name, sig = name.removeprefix(_TEST), _SIG.search(name)
        verdict, reason = OutcomeStatus.PASSED, None
        if problem is not None:
            text = problem.get("message") or problem.text or "it failed"
            verdict, reason = OutcomeStatus.FAILED, Reason(text.strip()[:1000], hint=f"see {directory / 'e2e.log'}")
        elif skipped is not None:
            verdict, reason = OutcomeStatus.SKIPPED, Reason(skipped.removeprefix("skipped - "))
        yield CaseOutcome(
            CLUSTER, sig[1] if sig else "setup", name, name, verdict, float(case.get("time") or 0), reason
        )
