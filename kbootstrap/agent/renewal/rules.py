"""Pure decisions: when a certificate is replaced. Times are in seconds."""

from __future__ import annotations

from kbootstrap.agent.renewal.certificates import Certificate
from kbootstrap.agent.renewal.config import Config

URGENT = 3600
"""A certificate with less time left is replaced even by one that was signed a moment ago."""
RELOAD_DELAY = 330
"""client-go looks for a new certificate every five minutes (CertCallbackRefreshDuration)."""


def time_left(certificate: Certificate, now: int) -> int:
    """Return how long a certificate stays valid. One that is not yet valid counts as expired."""
    return max(0, certificate.end - now) if certificate.start <= now else 0


def is_due(config: Config, old: Certificate, offer: Certificate, now: int) -> bool:
    """openssl cannot backdate a certificate, and other hosts' clocks may be behind, so a new offer waits a little."""
    left = time_left(old, now)
    return left < config.window and (abs(now - offer.start) >= config.clock_skew or left < URGENT)
