"""Compare rolling work on a cluster whose real API holds many pods with the same work on an empty cluster.

kwok plays the kubelets of the additional nodes. None of their pods is on a real host.
"""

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

from benchmarks.bed import TIMEOUT, Bed, made_bed, run
from benchmarks.contest import Candidate, Comparison
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.go.module import go_environment
from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.errors import CheckFailed, CommandFailed
from kbootstrap.probes.api import Api, Object
from kbootstrap.probes.http.tls import tls_context
from kbootstrap.probes.spec import Target
from kbootstrap.workflows.hosts.access import connect_hosts
from kbootstrap.workflows.probing.credentials import CLUSTER_CA, issue_credentials
from kbootstrap.workflows.probing.probing import USER

KWOK, KWOK_VERSION, KWOK_GO = "sigs.k8s.io/kwok", "v0.8.0", "1.26.0"
STAGES = ("node/fast/node-initialize", "node/heartbeat-with-lease/node-heartbeat-with-lease", "pod/fast/pod-ready")
FAKE = "kwok.x-k8s.io/node"
NODES, PODS = 200, 20_000
WRITERS = 8
CHANGES_PENDING = 2


@contextmanager
def contests(log: Callable[[str], None]) -> Iterator[list[Comparison]]:
    """Create both clusters, fill one, and yield the comparisons."""
    with (
        made_bed("bench-full", "198.18.64.0/24", control_planes=1, workers=1) as full,
        made_bed("bench-empty", "198.18.65.0/24", control_planes=1, workers=1) as empty,
    ):
        for bed in (full, empty):
            bed.kbootstrap("up")
        with _kwok(full):
            log(f"creating {NODES} nodes and {PODS:,} pods")
            _fill(full)
            newest = [*load_catalogue().releases.values()][-1].newest
            commands = {
                "`reboot` of one worker": ("reboot", "--limit", "w1"),
                "`upgrade --plan`": ("upgrade", "--to", newest, "--plan"),
                "`plan`": ("plan",),
            }
            beds = {f"{PODS:,} pods": full, "an empty cluster": empty}
            yield [
                Comparison(
                    "scale",
                    f"{title}, {PODS:,} pods on {NODES} other nodes",
                    tuple(
                        Candidate(name, partial(bed.kbootstrap, *command, codes=(0, CHANGES_PENDING)))
                        for name, bed in beds.items()
                    ),
                )
                for title, command in commands.items()
            ]


@contextmanager
def _kwok(bed: Bed) -> Iterator[None]:
    """Build kwok, and run it against the cluster."""
    directory, go = bed.directory, str(find_go(KWOK_GO).path)
    in_module = partial(run, cwd=directory, environment=go_environment(CGO_ENABLED="0"))
    (directory / "go.mod").write_text(f"module benchmark\ngo {KWOK_GO}\nrequire {KWOK} {KWOK_VERSION}\n")
    in_module([go, "build", "-trimpath", "-buildvcs=false", f"{KWOK}/cmd/kwok"])
    module = Path(in_module([go, "list", "-m", "-f", "{{.Dir}}", KWOK]).strip())
    bed.kbootstrap("kubeconfig", "--output", "kubeconfig")
    command = [
        *("./kwok", "--kubeconfig=kubeconfig", "--node-lease-duration-seconds=40"),
        f"--manage-nodes-with-label-selector={FAKE}",
        *(f"--config={module}/kustomize/stage/{stage}.yaml" for stage in STAGES),
    ]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def _fill(bed: Bed) -> None:
    """Create the fake nodes and their pods, and wait until all pods run. Raises CheckFailed on timeout."""
    cluster, first = bed.cluster, bed.cluster.first_control_plane
    with connect_hosts(cluster) as connections:
        credentials = issue_credentials(connections[first.name], CLUSTER_CA, USER, cluster.endpoint_host)
    api = Api(Target(str(first.address), cluster.settings.endpoint.port), credentials)
    with ThreadPoolExecutor(WRITERS) as pool:
        for path, make, count in (("nodes", _node, NODES), ("namespaces/default/pods", _pod, PODS)):
            shares = ([*map(make, range(writer, count, WRITERS))] for writer in range(WRITERS))
            list(pool.map(partial(_create, api, f"/api/v1/{path}"), shares))
    deadline = time.monotonic() + TIMEOUT
    while api.get("/api/v1/namespaces/default/pods", fieldSelector="status.phase!=Running", limit="1")["items"]:
        if time.monotonic() > deadline:
            raise CheckFailed(f"kwok has not started the pods within {TIMEOUT:.0f} s")
        time.sleep(2)


def _create(api: Api, path: str, objects: Sequence[Object]) -> None:
    """Create objects over one connection: `Api` makes a TLS handshake for each request."""
    context = tls_context(api.credentials)
    with closing(HTTPSConnection(api.target.host, api.target.port, timeout=60, context=context)) as connection:
        for item in objects:
            connection.request("POST", path, json.dumps(item).encode(), {"Content-Type": "application/json"})
            response = connection.getresponse()
            body = response.read()
            if response.status != HTTPStatus.CREATED:
                raise CommandFailed(f"the API returned {response.status}", command=f"POST {path}", output=body.decode())


def _node(number: int) -> Object:
    return {
        "metadata": {"name": f"fake-{number}", "labels": {FAKE: "fake"}},
        "spec": {"taints": [{"key": FAKE, "effect": "NoSchedule"}]},
    }


def _pod(number: int) -> Object:
    return {
        "metadata": {"name": f"fake-{number}", "labels": {"app": f"app-{number // 20}"}},
        "spec": {
            "nodeName": f"fake-{number % NODES}",
            "containers": [{"name": "app", "image": "fake"}],
            "tolerations": [{"operator": "Exists"}],
        },
    }
