"""The configuration of the watchdog."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple


class Config(NamedTuple):
    """The daemons to watch, and the peers to ask before etcd or the apiserver is killed."""

    directory: str
    """Has a file for each unit that does not respond."""
    units: Mapping[str, str]
    """The URL of each unit's health endpoint; empty if it has none."""
    with_workers: Sequence[str] = ()
    """The units whose main process has worker processes."""
    on_timer: Sequence[str] = ()
    """The units whose workers wake up regularly, or else on SIGCHLD."""
    apiserver_unit: str = ""
    apiserver_peers: Sequence[str] = ()
    """The URLs of the other apiservers' health endpoints."""
    etcd_unit: str = ""
    etcd_members: str = ""
    """A file with the peer URLs of all members, including the one on `address`."""
    etcd_port: int = 0
    etcd_ca: str = ""
    etcd_client: Sequence[str] = ()
    """The paths of a client certificate and its key."""
    address: str = ""
    scale: float = 1
    """The seconds of a round."""
