"""What a change does. Effects select a run's safety checks: see operations/runner/preconditions.py."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Restarts:
    """Restarts a running systemd unit on the host, with the inventory's settings."""

    unit: str


@dataclass(frozen=True, slots=True)
class Stops:
    """Takes a daemon on the host out of service for a while, as a plain restart does. Its settings stay."""

    unit: str


@dataclass(frozen=True, slots=True)
class Wipes:
    """Removes the cluster from the host, with its records."""


@dataclass(frozen=True, slots=True)
class RemovesMember:
    """Removes the etcd member of `host`. The quorum loses nothing with one that is not healthy."""

    host: str
    healthy: bool


@dataclass(frozen=True, slots=True)
class Evicts:
    """Drains these batches of nodes. A phase with the guard `drained` need not declare it."""

    batches: tuple[frozenset[str], ...]


Effect = Restarts | Stops | Wipes | RemovesMember | Evicts
