"""Forks: a restore onto other hosts makes another cluster, though it has the original's name, ID, keys and targets.

A cluster's backups are its *line*, which is named by the ID of its fork. That of the original is empty.
"""

from collections.abc import Mapping
from datetime import datetime
from itertools import accumulate
from typing import Annotated

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from kbootstrap.agent.storage.names import FORK_ID


class Fork(BaseModel):
    """How a line began. Hosts are the control-plane and etcd hosts of that time: their addresses, by name."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    id: Annotated[str, Field(pattern=f"^{FORK_ID}$")]
    began: AwareDatetime
    hosts: Mapping[str, str]
    backup: str
    """The arguments of `restore` that select the data with which it began."""
    revision: int = 0
    """The revision of that data in the parent's etcd."""
    shared_until: AwareDatetime
    """The time of that data, or of its newest volume. What the parent has saved up to then is the past of both."""
    parent_hosts: Mapping[str, str] = {}
    """Empty if the backup's inventory could not be read."""
    beside_parent: bool = False
    """Whether the parent was known to be running."""


Lineage = tuple[Fork, ...]
"""A cluster's fork, then its parent's, and so on. It is empty for an original."""


def line_of(lineage: Lineage | None) -> str:
    """Return the line of a cluster's backups. `line_of(lineage[1:])` is its parent's."""
    return lineage[0].id if lineage else ""


def shared_past(lineage: Lineage) -> dict[str, datetime | None]:
    """Return a cluster's own line, and each ancestor's with the time up to which that is also the cluster's past."""
    limits = accumulate((fork.shared_until for fork in lineage), min)
    return dict(zip((*(fork.id for fork in lineage), ""), (None, *limits), strict=True))


def describe_line(line: str) -> str:
    """Name the cluster that writes a line, among those that share its ID."""
    return f"the fork {line}" if line else "the original"
