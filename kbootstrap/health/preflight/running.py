"""The preflight checks that `status` makes too: what stops a running host's work, now or at its next boot."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.sysctls import SysctlSettings
from kbootstrap.health.preflight.disks import check_space, space_facts
from kbootstrap.health.preflight.kernel import check_forwarding_at_boot
from kbootstrap.health.preflight.machine import SWAP_FACTS, check_swap
from kbootstrap.health.preflight.network import check_address
from kbootstrap.model.cluster import Cluster, Host


def running_facts(cluster: Cluster, host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that `check_running` needs in addition to the host's identity."""
    return [*space_facts(cluster, host), *((*SWAP_FACTS, SysctlSettings()) if host.is_node else ())]


def check_running(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Check an installed host. What `preflight` only warns of, so that `up` can go on, is a problem here."""
    yield from check_address(cluster, host, facts)
    yield from check_space(cluster, host, facts, in_use=True)
    for check in (check_swap, check_forwarding_at_boot) if host.is_node else ():
        yield from (replace(finding, warning=False) for finding in check(cluster, host, facts))
