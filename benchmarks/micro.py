"""Microbenchmarks: a round trip for facts, planning in this process, and transferring a large file to a host."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from benchmarks.contest import Candidate, Comparison
from benchmarks.openssh import OpenSsh
from benchmarks.reading import Exchanges, replay, scripts
from benchmarks.testbed import Testbed
from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.engine.delivery import INCOMING, DeliveryMethod, serve_artifacts
from kbootstrap.engine.script import fetch_from_dir
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.planning.artifacts import release_of
from kbootstrap.transport.connection import Connection

READINGS = 10
"""Fact batches per round: one takes some tens of milliseconds."""
PLANS = 5
TARGET = "/var/cache/benchmark.file"
DELIVERY_SECONDS = 600.0


@contextmanager
def contests(testbed: Testbed, exchanges: Exchanges) -> Iterator[list[Comparison]]:
    """Yield the comparisons that need open connections to the hosts."""
    cluster = testbed.cluster
    with (
        connect_hosts(cluster) as connections,
        testbed.ssh.kept(testbed.first, testbed.directory / "control") as ssh,
        ExitStack() as open_,
    ):
        cached = get_artifacts(release_of(cluster).refs(), SourceSettings(), default_cache())
        artifact = max(cached.values(), key=lambda artifact: artifact.size)
        yield [
            _facts(testbed.first, connections[testbed.first], ssh, exchanges),
            _plan(testbed, exchanges),
            _delivery(testbed, connections[testbed.first], ssh, artifact, open_),
        ]


def _facts(host: str, connection: Connection, ssh: OpenSsh, exchanges: Exchanges) -> Comparison:
    """Time the larger of a plan's two fact batches, on the host with the most facts."""
    script = max((exchange.script for exchange in exchanges[host]), key=len)
    return Comparison(
        "facts",
        "one batch of facts, one host, connections open",
        (
            Candidate("kbootstrap's connection", lambda: connection.run_script(script).require()),
            Candidate("ssh with ControlPersist", lambda: ssh.run(host, script)),
        ),
        repeats=READINGS,
    )


def _plan(testbed: Testbed, exchanges: Exchanges) -> Comparison:
    """Time planning without hosts: parsing facts, building steps, and computing changes."""
    cluster, reading = testbed.cluster, scripts(exchanges)
    return Comparison(
        "plan",
        f"planning from recorded facts, {len(testbed.hosts)} hosts",
        (
            Candidate("plan, in process", lambda: replay(cluster, exchanges)),
            Candidate("parallel ssh, same facts", lambda: testbed.ssh.run_all(reading)),
        ),
        repeats=PLANS,
    )


def _delivery(
    testbed: Testbed, connection: Connection, ssh: OpenSsh, artifact: Artifact, open_: ExitStack
) -> Comparison:
    """Time each way of transferring the largest artifact to one host, including the digest check."""
    sha256 = artifact.sha256
    # Every transfer method checks digests with this function, which uses the fastest tool on the host.
    check = f"set -e\ncat >{TARGET}\n{fetch_from_dir(INCOMING)}are_whole {sha256} {TARGET}"

    def by(way: DeliveryMethod) -> Candidate:
        addresses = {connection.name: str(testbed.spec.hosts[connection.name].address)}
        deliver = open_.enter_context(serve_artifacts([artifact], addresses, way))

        def run() -> None:
            script = f"set -eu\n{deliver(connection, [sha256])}fetch {sha256} {TARGET}\n"
            connection.run_script(script, timeout=DELIVERY_SECONDS).require()

        return Candidate(way, run)

    return Comparison(
        "delivery",
        f"{artifact.ref} to one host, checked",
        (
            by("depot"),
            by("tunnel"),
            by("push"),
            Candidate("ssh and cat", lambda: ssh.send(testbed.first, artifact.path, check)),
        ),
        megabytes=artifact.size / 1e6,
    )
