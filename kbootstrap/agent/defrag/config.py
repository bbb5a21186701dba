"""The configuration of `etcd-defrag`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from kbootstrap.agent.etcd import EtcdMember
from kbootstrap.agent.runs import RunFiles


class Config(NamedTuple):
    """The settings of one etcd host."""

    host: str
    etcdctl: Sequence[str]
    etcdutl: str
    data: str
    """A shell word for the data directory. Another tool's member tells it only while it runs."""
    user: str
    etcd_unit: str
    to_stop: Sequence[str]
    """The units that are stopped meanwhile, so that clients use other hosts."""
    apiservers: Sequence[str]
    """The URLs that must all be ready before an apiserver is stopped."""
    ca: str
    min_unused_percent: int
    min_unused_bytes: int
    spare: int
    """The bytes to keep free."""
    runs: RunFiles
    check_seconds: int
    recovery_seconds: int
    """The timeouts of the health checks before and after the change."""
    member_seconds: int
    members: int = 1
    """The number of etcd members in the inventory."""
    members_healthy: str = ""
    """Unused. Up to 0.7.0, the shell command that checked the members."""
    leader_delay: int = 20
    """The seconds by which the leader lets the followers go first."""
    settle_seconds: int = 4
    """For the proxies to notice a ready apiserver."""
    stopped: str = "/run/kbootstrap/etcd-defrag.stopped"
    """Lists the units that a run has stopped."""

    @property
    def member(self) -> EtcdMember:
        return EtcdMember(self.host, self.etcdctl, self.check_seconds)
