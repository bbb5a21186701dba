"""Compares the host's clock with those of its peers. What a wrong clock signs is valid nowhere."""

from __future__ import annotations

import time
from contextlib import suppress
from email.utils import parsedate_to_datetime

from kbootstrap.agent.api import request
from kbootstrap.agent.renewal.config import Config
from kbootstrap.agent.system import Failure
from kbootstrap.agent.tls import Tls

_NO_CHECK_TIME = 0x200000
"""OpenSSL's flag. To a wrong clock, every certificate seems invalid."""
_TOLERANCE_SECONDS = 300


def require_right_clock(config: Config) -> None:
    """Raise Failure if most of the peers that respond have another time. A host without any must still renew."""
    context, offsets = Tls(config.api_ca).context(), {}
    context.verify_flags |= _NO_CHECK_TIME
    for server in config.clocks:
        with suppress(Failure, TypeError, ValueError):  # also a refusal has a date
            response, _ = request(server, "/healthz", context, config.request_timeout)
            offsets[server] = time.time() - parsedate_to_datetime(response.headers["Date"]).timestamp()
    differing = [f"{offset:+.0f} s from {peer}" for peer, offset in offsets.items() if abs(offset) > _TOLERANCE_SECONDS]
    if 2 * len(differing) > len(offsets):
        raise Failure(f"nothing is signed until the clocks agree: this host's differs by {', '.join(differing)}")
