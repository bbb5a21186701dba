"""The type of preflight checks."""

from collections.abc import Callable, Iterator

from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.model.cluster import Cluster, Host

HostCheck = Callable[[Cluster, Host, Facts], Iterator[Problem]]
"""A check of one host's facts. Its codes begin with access, system, resources, disk, clock, network or services."""
