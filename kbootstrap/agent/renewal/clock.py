"""Compares the host's clock with those of its peers. What a wrong clock signs is valid nowhere."""

from __future__ import annotations

from kbootstrap.agent.clocks import clock_offsets, outvoting
from kbootstrap.agent.renewal.config import Config
from kbootstrap.agent.system import Failure
from kbootstrap.agent.tls import Tls

_NO_CHECK_TIME = 0x200000
"""OpenSSL's flag. To a wrong clock, every certificate seems invalid."""


def require_right_clock(config: Config) -> None:
    """Raise Failure if most of the peers that respond have another time. A host without any must still renew."""
    context = Tls(config.api_ca).context()
    context.verify_flags |= _NO_CHECK_TIME
    if differing := outvoting(clock_offsets(config.clocks, context, config.request_timeout)):
        offsets = ", ".join(f"{offset:+.0f} s from {peer}" for peer, offset in differing.items())
        raise Failure(f"nothing is signed until the clocks agree: this host's differs by {offsets}")
