"""The configuration of kube-router's iptables-restore."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Config(NamedTuple):
    """The settings of one node."""

    bridge: str
    pod_cidrs: Sequence[str]
    directory: str
    """Has a file for each IP family that kube-router has synced since its start, with the addresses of the pods."""
    no_policies: str
    """A file that exists while the cluster has no NetworkPolicy. It survives a reboot."""
    watch: Sequence[str]
    """A command that prints something once a NetworkPolicy exists."""
    scale: float
