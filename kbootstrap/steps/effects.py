"""What a change does to its host, as values that guards can read."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Restarts:
    """Interrupts a running systemd unit."""

    unit: str


@dataclass(frozen=True, slots=True)
class Wipes:
    """Removes the cluster from the host, with its records."""


@dataclass(frozen=True, slots=True)
class RemovesMember:
    """Removes the etcd member of `host`. The quorum loses nothing with one that is not healthy."""

    host: str
    healthy: bool


Effect = Restarts | Wipes | RemovesMember
