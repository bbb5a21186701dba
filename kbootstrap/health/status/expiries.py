"""The hosts' certificates: which expire first, and what renews them."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from kbootstrap.components.cluster import renewal
from kbootstrap.components.footprint import expected_units
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.certificates import Expiry, by_expiry
from kbootstrap.facts.installed.renewal import LastRenewal, Renewal, TimerError
from kbootstrap.health.status.certificates import renew_before
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki.certificate import is_premature, needs_renewal
from kbootstrap.pki.paths import CA_CERTIFICATES

_RENEWAL = LastRenewal()
_TIMER_ERROR = TimerError()


@dataclass(frozen=True, slots=True)
class Expiries:
    """The certificates of the hosts that could be read."""

    first: Mapping[str, Expiry | None]
    """The first certificate to expire on each host."""
    due: Mapping[str, Expiry]
    """For each host, the first certificate to expire among those due for renewal."""
    first_ca: Expiry | None
    """The CA that expires first."""
    renewal: Renewal | None
    """The last run of the schedule that renews certificates; None if there is no schedule."""
    timers: Mapping[str, str]
    """The hosts that renew their own certificates, each with the reason why that keeps failing, or an empty string."""


def expiry_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    yield from (layout_of(cluster).certificates, _RENEWAL)
    if renewal.TIMER in expected_units(cluster, host):
        yield _TIMER_ERROR


def expiries(cluster: Cluster, facts: Mapping[str, Facts], now: datetime) -> Expiries:
    """Evaluate the facts of the hosts that could be read."""
    layout = layout_of(cluster)
    by_host = {name: by_expiry(facts[layout.certificates]) for name, facts in facts.items()}
    cas = [expiry for of_host in by_host.values() for expiry in of_host if expiry.path in CA_CERTIFICATES]
    renewals = [last for facts in facts.values() if (last := facts.get(_RENEWAL, None))]
    return Expiries(
        first={name: next(iter(of_host), None) for name, of_host in by_host.items()},
        due={name: due for name, of_host in by_host.items() if (due := _first_due(cluster, of_host, now))},
        first_ca=min(cas, key=lambda ca: ca.not_after, default=None),
        renewal=max(renewals, key=lambda attempt: attempt.at, default=None),
        timers={
            name: facts[_TIMER_ERROR]
            for name, facts in facts.items()
            if _TIMER_ERROR in facts and facts[layout.state(renewal.TIMER)].loaded
        },
    )


def _first_due(cluster: Cluster, of_host: Sequence[Expiry], now: datetime) -> Expiry | None:
    due = (
        expiry
        for expiry in of_host
        if needs_renewal(expiry.not_before, expiry.not_after, now, renew_before(cluster, expiry.path))
    )
    return min(due, key=lambda expiry: not is_premature(expiry.not_before, now), default=None)
