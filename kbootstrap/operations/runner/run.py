"""One run of an operation: its hosts, what they have recorded, and the user who watches it."""

import threading
from collections.abc import Mapping, MutableMapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from enum import Enum, auto

from kbootstrap.engine.lock import LockOwner
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import Maintenance
from kbootstrap.guards.blockers import NO_LOSSES, AllowedLosses
from kbootstrap.hosts.identity import ClusterIdentity
from kbootstrap.model.cluster import Cluster
from kbootstrap.records.record import Unfinished
from kbootstrap.records.request import Request
from kbootstrap.transport.connection import Connection


class Mode(Enum):
    """How far a run goes."""

    PLAN = auto()
    """Only plans. What may pass before a real run, such as another run or a blocked drain, is no error."""
    DRY_RUN = auto()
    """Does all that precedes the confirmation, without the lock."""
    APPLY = auto()


@dataclass(slots=True)
class Run:
    """What an operation works with. The hosts are identified and, in a real run, locked."""

    cluster: Cluster
    """Its `away` has the hosts that are skipped for their maintenance."""
    connections: Mapping[str, Connection]
    request: Request
    owner: LockOwner
    emit: Sink
    mode: Mode = Mode.APPLY
    limit: tuple[str, ...] = ()
    """Selects the targets that are connected."""
    unreachable: Mapping[str, KbootstrapError] = field(default_factory=dict)
    peers: Mapping[str, Connection] = field(default_factory=dict)
    maintenance: Mapping[str, Maintenance] = field(default_factory=dict)
    """The hosts in maintenance by name, even those that the run includes."""
    identity: ClusterIdentity = field(default_factory=ClusterIdentity)
    records: Mapping[str, Facts] = field(default_factory=dict)
    """Each host's records, as they were at the start."""
    unfinished: tuple[Unfinished, ...] = ()
    """All operations that were unfinished at the start."""
    taken_over: tuple[Unfinished, ...] = ()
    """Those of them that this run replaces in the record. `propose` may add those that its plan completes."""
    resumed: Unfinished | None = None
    """The operation that `kbootstrap resume` continues with this run."""
    memory: MutableMapping[str, str] = field(default_factory=dict)
    """What the runs that it takes over have remembered. While the run applies, each assignment is stored at once."""
    allowed: AllowedLosses = NO_LOSSES
    """The data that drains may delete permanently."""
    skipped_guards: frozenset[str] = frozenset()
    """Guards that the user has turned off."""
    stop: threading.Event = field(default_factory=threading.Event)
    resources: ExitStack = field(default_factory=ExitStack)
    """What stays open until the run ends, such as a backup."""
    locks: ExitStack = field(default_factory=ExitStack)

    @property
    def dry_run(self) -> bool:
        return self.mode != Mode.APPLY

    @property
    def targets(self) -> dict[str, Connection]:
        """The connections to the hosts of the limit."""
        return {host.name: self.connections[host.name] for host in apply_limit(self.cluster, self.limit)}

    @property
    def previous(self) -> Unfinished | None:
        """The unfinished operation of the same kind that this run takes over. It may have had other arguments."""
        return next((one for one in reversed(self.taken_over) if one.kind == self.request.kind), None)
