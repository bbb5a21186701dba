"""Records the responses of a healthy host and cluster: `python -m tests.support.verify.record INVENTORY`.

To be run against a lab of one control plane (cp1) and one worker (w1) after a suite has changed what it asks.
Nothing that is recorded is secret: suites never read a private key.
"""

import json
import os
import sys
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.model.load import load_inventory
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Result
from kbootstrap.verify.catalogue import cluster_suites, host_suites
from kbootstrap.verify.remote import Remote
from kbootstrap.verify.reports.report import CLUSTER, OutcomeStatus
from kbootstrap.verify.runner.session import SessionSpec, run_session
from kbootstrap.verify.support.api import ApiAccess, open_api
from kbootstrap.verify.support.kube import Kube, Object, create_client

DIRECTORY = Path(__file__).parent / "recorded"
API_PATHS = (
    "/version",
    "/api/v1/nodes",
    "/apis/apiregistration.k8s.io/v1/apiservices",
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager",
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler",
    "/apis/apps/v1/namespaces/kube-system/deployments/coredns",
    "/api/v1/namespaces/kube-system/services/kube-dns",
    "/api/v1/namespaces/kube-system/pods",
)


@dataclass
class Recorder:
    """A Remote that records every response."""

    remote: Remote
    answers: dict[str, list[object]] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.remote.name

    def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        return self._record(command, self.remote.run(command, timeout=timeout))

    def run_script(self, script: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
        return self._record(script, self.remote.run_script(script, timeout=timeout))

    def _record(self, text: str, result: Result) -> Result:
        self.answers[text] = [result.exit_code, result.stdout.decode(), result.stderr.decode()]
        return result


def main(inventory: Path) -> None:
    cluster = load_inventory(inventory, environ=os.environ)
    now = datetime.now(UTC)
    problems = []
    with connect_hosts(cluster) as connections, ExitStack() as stack:
        access = open_api(cluster, connections, stack)
        assert isinstance(access, ApiAccess), access
        recorders = {name: Recorder(connection) for name, connection in connections.items()}
        first = cluster.control_planes[0]
        for job in (
            SessionSpec(first.name, host_suites(cluster, first), cluster, (first.name,), 14, now),
            SessionSpec(CLUSTER, cluster_suites(cluster), cluster, tuple(connections), 14, now, access),
        ):
            remotes = {name: recorders[name] for name in job.hosts}
            run_session(job, remotes, lambda o: problems.append(o) if o.verdict is OutcomeStatus.FAILED else None)
        kube = create_client(access)
        _write("api", {path: _get(kube, path) for path in API_PATHS})
    assert not problems, problems
    _write("hosts", {name: recorder.answers for name, recorder in recorders.items()})
    _write("meta", {"recorded": now.isoformat()})


def _get(kube: Kube, path: str) -> Object:
    answer = kube.get(path, labelSelector="k8s-app=kube-dns") if path.endswith("/pods") else kube.get(path)
    for item in [answer, *answer.get("items", [])]:
        item.get("metadata", {}).pop("managedFields", None)
    return answer


def _write(name: str, value: object) -> None:
    DIRECTORY.mkdir(exist_ok=True)
    (DIRECTORY / f"{name}.json").write_text(json.dumps(value, indent=1, sort_keys=True) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
