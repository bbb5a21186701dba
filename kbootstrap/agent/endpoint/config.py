"""The configuration of `kube-endpoint`."""

from collections.abc import Sequence
from typing import NamedTuple

LIST = "apiservers.conf"
"""The upstream list that nginx includes, in the state directory."""
SERVED = "served"
"""The list that nginx's workers are known to have, in the state directory."""
TABLE = "kbootstrap-api-service"
"""The nftables table that routes the `kubernetes` Service. It exists only while an apiserver is excluded."""


class Config(NamedTuple):
    """Where `kube-endpoint` finds the apiservers, its state and nginx."""

    servers: str
    """The file with nginx's upstream list of all apiservers."""
    directory: str
    ca: str
    pidfile: str = ""
    """That of nginx; empty on a node without a proxy."""
    user: str = ""
    """That of nginx's workers."""
    services: Sequence[str] = ()
    """The addresses of the `kubernetes` Service, if the agent routes it."""
    scale: float = 1
    """The factor for timeouts."""
