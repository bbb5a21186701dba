"""Simulated nodes and pods in a real API. kwok plays their kubelets; none of the pods is on a real host."""

import json
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from http import HTTPStatus
from http.client import HTTPSConnection
from pathlib import Path

from benchmarks.testbed import TIMEOUT, Testbed, run
from kbootstrap.artifacts.go.module import go_environment
from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.errors import CheckFailed, CommandFailed
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.kube.access import CLUSTER_CA, issue_credentials
from kbootstrap.kube.client import Client, Object
from kbootstrap.probes.application import create_api
from kbootstrap.probes.cluster.probing import USER
from kbootstrap.probes.spec import Target

KWOK, KWOK_VERSION, KWOK_GO = "sigs.k8s.io/kwok", "v0.8.0", "1.26.0"
STAGES = ("node/fast/node-initialize", "node/heartbeat-with-lease/node-heartbeat-with-lease", "pod/fast/pod-ready")
FAKE = "kwok.x-k8s.io/node"
WRITERS = 8


@contextmanager
def simulated_nodes(testbed: Testbed, count: int) -> Iterator[Client]:
    """Build kwok, run it against the cluster, and create the nodes. Yield a client of the first apiserver."""
    directory, go = testbed.directory, str(find_go(KWOK_GO).path)
    in_module = partial(run, cwd=directory, environment=go_environment(CGO_ENABLED="0"))
    (directory / "go.mod").write_text(f"module benchmark\ngo {KWOK_GO}\nrequire {KWOK} {KWOK_VERSION}\n")
    in_module([go, "build", "-trimpath", "-buildvcs=false", f"{KWOK}/cmd/kwok"])
    module = Path(in_module([go, "list", "-m", "-f", "{{.Dir}}", KWOK]).strip())
    testbed.kbootstrap("kubeconfig", "--output", "kubeconfig")
    command = [
        *("./kwok", "--kubeconfig=kubeconfig", "--node-lease-duration-seconds=40"),
        f"--manage-nodes-with-label-selector={FAKE}",
        *(f"--config={module}/kustomize/stage/{stage}.yaml" for stage in STAGES),
    ]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            api = _client(testbed)
            create_objects(api, "/api/v1/nodes", _node, count)
            yield api
        finally:
            process.kill()


def create_objects(api: Client, path: str, make: Callable[[int], Object], count: int) -> None:
    """Create the objects that `make` returns for the numbers below `count`."""
    with ThreadPoolExecutor(WRITERS) as pool:
        shares = ([*map(make, range(writer, count, WRITERS))] for writer in range(WRITERS))
        list(pool.map(partial(_create, api, path), shares))


def wait_until(is_done: Callable[[], bool], what: str) -> None:
    """Wait for kwok to start `what`. Raises CheckFailed on timeout."""
    deadline = time.monotonic() + TIMEOUT
    while not is_done():
        if time.monotonic() > deadline:
            raise CheckFailed(f"kwok has not started {what} within {TIMEOUT:.0f} s")
        time.sleep(2)


def connect(api: Client) -> HTTPSConnection:
    """Return a connection for several requests: `Client` makes a TLS handshake for each."""
    return HTTPSConnection(api.access.host, api.access.port, timeout=60, context=api.tls)


def _client(testbed: Testbed) -> Client:
    cluster, first = testbed.cluster, testbed.cluster.first_control_plane
    with connect_hosts(cluster) as connections:
        credentials = issue_credentials(connections[first.name], CLUSTER_CA, USER, cluster.endpoint_host)
    return create_api(Target(str(first.address), cluster.apiserver_port), credentials)


def _create(api: Client, path: str, objects: Sequence[Object]) -> None:
    with closing(connect(api)) as connection:
        for item in objects:
            connection.request("POST", path, json.dumps(item).encode(), {"Content-Type": "application/json"})
            response = connection.getresponse()
            body = response.read()
            if response.status != HTTPStatus.CREATED:
                raise CommandFailed(f"the API returned {response.status}", command=f"POST {path}", output=body.decode())


def _node(number: int) -> Object:
    return {
        "metadata": {"name": f"fake-{number}", "labels": {FAKE: "fake", "kubernetes.io/os": "linux"}},
        "spec": {"taints": [{"key": FAKE, "effect": "NoSchedule"}]},
    }
