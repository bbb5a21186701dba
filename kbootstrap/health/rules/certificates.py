"""Diagnose certificates that are due, and their renewal."""

from collections.abc import Iterator

from kbootstrap.components.cluster.renewal import SERVICE
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.installed.renewal import LONGEST_INTERVAL
from kbootstrap.health.status.certificates import renewal_advice
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings
from kbootstrap.pki.certificate import is_premature


def due_certificates(status: Status, _: Settings) -> Iterator[Problem]:
    for host, first in status.certificates.due.items():
        left = first.days_left(status.seen_at)
        what = "has expired" if left < 0 else f"expires in {left} days"
        if is_premature(first.not_before, status.seen_at):
            what = f"is not yet valid (not before {first.not_before:%Y-%m-%d %H:%M} UTC): a clock is or was wrong"
        advice = status.layout.renewal_advice(first.path) or renewal_advice(first.path)
        yield Problem.of(host, "certificate-expiring", f"the certificate {first.path} {what}", advice)
    if (last := status.certificates.renewal) is None:
        return
    run, log = f"{last.at:%Y-%m-%d %H:%M} UTC, {last.who}", "on that machine: journalctl -u 'kbootstrap-certs-*'"
    if status.seen_at - last.at > LONGEST_INTERVAL:
        advice = Advice(f"{log}; {{}} reinstalls it, and {{}} ends it", "certs schedule daily", "certs schedule off")
        yield Problem.of("certificates", "renewal-stopped", f"scheduled renewal has stopped (last: {run})", advice)
    elif last.error:
        advice = Advice(f"fix the cause, then run {{}}; {log}", "certs renew --scheduled")
        yield Problem.of(
            "certificates", "renewal-failed", f"the last scheduled renewal ({run}) failed: {last.error}", advice
        )


def failed_renewal_timers(status: Status, _: Settings) -> Iterator[Problem]:
    """Report each host that cannot renew its certificates, whether or not one is due yet."""
    advice = Advice(f"{{}} registers its certificates again; on the host: journalctl -u {SERVICE} -n 50", "up")
    for host, error in status.certificates.timers.items():
        if error:
            yield Problem.of(host, "renewal-failed", f"it cannot renew its certificates: {error}", advice)
