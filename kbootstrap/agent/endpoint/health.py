"""The health of apiservers, and which of them get connections."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

RECOVERING = "recovering"
"""The reason of an unready apiserver that responds again. It gets connections after responding for long enough."""
LAST_RESORT = "; gets connections because no other is ready"


class Health(NamedTuple):
    """The verdict on an apiserver. One that has not been checked counts as ready."""

    is_ready: bool = True
    reason: str = "not checked yet"


READY = Health(True, "ready")


def choose(health: Mapping[str, Health], in_maintenance: Collection[str]) -> list[str]:
    """Return the apiservers that get connections: those ready and not in maintenance, else those ready, else all."""
    ready = [address for address, verdict in health.items() if verdict.is_ready]
    return [address for address in ready if address not in in_maintenance] or ready or list(health)
