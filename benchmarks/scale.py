"""Compare rolling work on a cluster whose real API holds many pods with the same work on an empty cluster."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from benchmarks import kwok
from benchmarks.contest import Candidate, Comparison
from benchmarks.testbed import temporary_testbed
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.cli.arguments.registration import CHANGES_PENDING
from kbootstrap.kube.client import Object

NODES, PODS = 200, 20_000
_PODS = "/api/v1/namespaces/default/pods"


@contextmanager
def contests(log: Callable[[str], None]) -> Iterator[list[Comparison]]:
    """Create both clusters, fill one, and yield the comparisons."""
    with (
        temporary_testbed("bench-full", "198.18.64.0/24", control_planes=1, workers=1) as full,
        temporary_testbed("bench-empty", "198.18.65.0/24", control_planes=1, workers=1) as empty,
    ):
        for testbed in (full, empty):
            testbed.configure({"failover": {"timing": "upstream"}})  # no DaemonSet adds pods
            testbed.kbootstrap("up")
        with kwok.simulated_nodes(full, NODES) as api:
            log(f"creating {PODS:,} pods on {NODES} nodes")
            kwok.create_objects(api, _PODS, _pod, PODS)
            kwok.wait_until(
                lambda: not api.get(_PODS, fieldSelector="status.phase!=Running", limit="1")["items"], "the pods"
            )
            newest = [*load_catalogue().releases.values()][-1].newest
            commands = {
                "`reboot` of one worker": ("reboot", "--limit", "w1"),
                "`upgrade --plan`": ("upgrade", "--to", newest, "--plan"),
                "`plan`": ("plan",),
            }
            testbeds = {f"{PODS:,} pods": full, "an empty cluster": empty}
            yield [
                Comparison(
                    "scale",
                    f"{title}, {PODS:,} pods on {NODES} other nodes",
                    tuple(
                        Candidate(name, partial(testbed.kbootstrap, *command, codes=(0, CHANGES_PENDING)))
                        for name, testbed in testbeds.items()
                    ),
                )
                for title, command in commands.items()
            ]


def _pod(number: int) -> Object:
    return {
        "metadata": {"name": f"fake-{number}", "labels": {"app": f"app-{number // 20}"}},
        "spec": {
            "nodeName": f"fake-{number % NODES}",
            "containers": [{"name": "app", "image": "fake"}],
            "tolerations": [{"operator": "Exists"}],
        },
    }
