"""The configuration of the fitness checks."""

from collections.abc import Sequence
from typing import NamedTuple

ALIVE, USEFUL, OTHERS = "proxy_alive", "proxy_useful", "others_answer"
"""The names of the checks, of their verdicts' files, and of keepalived's trackers."""


class Config(NamedTuple):
    """What a host checks. Each server is `ADDRESS:PORT`, and a check without servers is left out."""

    directory: str
    """Has a file for each check that fails."""
    ca: str
    proxies: Sequence[str] = ()
    """The liveness ports of the local proxies."""
    api: str = ""
    """The local proxy to the apiservers. Empty on a load balancer, whose applications work without an apiserver."""
    peers: Sequence[str] = ()
    """A port of each other node, which logs no connection."""
    fallbacks: Sequence[str] = ()
    """Further ports, also of etcd hosts. They are tried only if none of `peers` responds."""
    scale: float = 1
    """The factor for timeouts."""
