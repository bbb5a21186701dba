"""Connections to all hosts of a cluster, opened together and closed together."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import HostsFailed, KbootstrapError
from kbootstrap.facts.fact import Fact, Facts, read_facts
from kbootstrap.facts.installed.membership import MEMBERSHIP_FACTS
from kbootstrap.hosts.identity import as_failure, identify, refusal
from kbootstrap.hosts.passwords import secret_values, sudo_passwords
from kbootstrap.masking.text import register_secrets
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.proxy_config import no_proxy_entries
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.log import open_log_file
from kbootstrap.transport.parallel import on_all
from kbootstrap.transport.ssh import connect_all
from kbootstrap.transport.timeouts import Timeouts


@contextmanager
def connect_hosts(cluster: Cluster, hosts: Sequence[Host] | None = None) -> Iterator[dict[str, Connection]]:
    """Connect to the hosts (default: all). Raises if any of them is unreachable."""
    with connect_reachable(cluster, hosts) as (connections, failures):
        require_all(failures)
        yield connections


@contextmanager
def connect_reachable(
    cluster: Cluster, hosts: Sequence[Host] | None = None, *, strict: bool = True
) -> Iterator[tuple[dict[str, Connection], dict[str, KbootstrapError]]]:
    """Connect to the reachable hosts that are what the inventory says. Yields them, and the errors of the others.

    If the inventory as a whole leads to another cluster, `strict` raises PreflightFailed.
    """

    def read(_name: str, connection: Connection) -> Facts | KbootstrapError:
        try:
            return read_facts(connection, MEMBERSHIP_FACTS)
        except KbootstrapError as error:
            return error

    with connect_unidentified(cluster, hosts) as (connections, failures):
        outcomes = on_all(connections, read)
        identified = identify(
            cluster, {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, Facts)}
        )
        if strict and identified.is_other_cluster:
            raise refusal(identified.mismatches.values())
        failures |= {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, KbootstrapError)}
        failures |= {name: as_failure(problem) for name, problem in identified.mismatches.items()}
        yield {name: connection for name, connection in connections.items() if name not in failures}, failures


@contextmanager
def connect_unidentified(
    cluster: Cluster, hosts: Sequence[Host] | None = None
) -> Iterator[tuple[dict[str, Connection], dict[str, KbootstrapError]]]:
    """Connect to whatever responds at the hosts' addresses, for a caller that reads their identity with other facts."""
    register_secrets(secret_values(cluster.all_settings))
    with suppress(RuntimeError):  # the home directory is unknown
        open_log_file(log_directory(cluster))
    outcomes = connect_all(
        hosts if hosts is not None else cluster.hosts,
        timeouts=Timeouts.of(cluster),
        sudo_password=sudo_passwords(),
        direct=no_proxy_entries(cluster),
    )
    connections = {name: outcome for name, outcome in outcomes.items() if not isinstance(outcome, KbootstrapError)}
    failures = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, KbootstrapError)}
    try:
        yield connections, failures
    finally:
        for connection in connections.values():
            connection.close()


def log_directory(cluster: Cluster) -> Path:
    """Return the directory with the logs of a cluster's runs on this machine."""
    return state_dir(cluster.name) / "logs"


def require_all(failures: Mapping[str, KbootstrapError], hint: str = "fix access to them") -> None:
    """Raise the connection failures, if there are any."""
    if len(failures) == 1:
        raise next(iter(failures.values()))
    if failures:
        message = f"{len(failures)} hosts cannot be reached"
        raise HostsFailed(message, list(failures.values()), hint=hint)


def read_reachable(cluster: Cluster, hosts: Sequence[Host], facts: Sequence[Fact[Any]]) -> dict[str, Facts]:
    """Connect to those of the hosts that are reachable, and read facts from each."""
    with connect_reachable(cluster, hosts) as (connections, _):
        return on_all(connections, lambda _name, host: read_facts(host, facts))
