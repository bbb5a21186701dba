"""Checks of the settings that groups and hosts override."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.overrides import locate

_CLUSTER_WIDE = {
    ("host", "max_clock_skew_seconds"): "host.max_clock_skew_seconds",
    ("kubelet", "config", "clusterDomain"): "network.domain",
}
"""The keys that cannot differ between hosts, each with the top-level key to use."""


def on_each_host(check: Callable[[Cluster], Iterable[Problem]], cluster: Cluster) -> Iterator[Problem]:
    """Run a check of `cluster.settings` on each host's merged settings. Yield each issue once, where it originates."""
    issues: dict[Problem, None] = {}
    for host in {host.origins: host for host in cluster.hosts}.values():
        for issue in check(replace(cluster, settings=cluster.settings_for(host))):
            issues[replace(issue, location=locate(issue.location, cluster.settings, host.overrides))] = None
    yield from issues


def check_cluster_wide_keys(cluster: Cluster) -> Iterator[Problem]:
    """Check that no group or host sets what all hosts must agree on."""
    for origin, override in {entry.origin: entry for host in cluster.hosts for entry in host.overrides}.items():
        for location, key in _CLUSTER_WIDE.items():
            if override.depth(location) == len(location):
                message = "this applies to the whole cluster, and cannot be set for a group or a host"
                yield Problem.at((*origin, *location), message, f"set {key} at the top level")
