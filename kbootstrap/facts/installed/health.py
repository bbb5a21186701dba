"""HTTP health checks of daemons."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import PurePosixPath
from typing import Self

from kbootstrap.facts.fact import Fact
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.timeouts import scaled

REQUEST_TIMEOUT = 2
"""Timeout after which a response is late; scaled."""


@dataclass(frozen=True, slots=True)
class HealthResult:
    """The result of a health check: the HTTP status code, or 0 and an error if there was no response."""

    code: int
    seconds: float
    error: str = ""

    @property
    def ok(self) -> bool:
        return self.code == HTTPStatus.OK

    @property
    def is_late(self) -> bool:
        """Whether curl gave up waiting, as opposed to a refusal or an error."""
        return not self.code and bool(re.search("timed out|timeout", self.error, re.IGNORECASE))


NOT_CHECKED = HealthResult(0, 0.0, "not checked")


@dataclass(frozen=True, slots=True)
class Health(Fact[HealthResult]):
    """An HTTP health check of `url`. `ca` is the CA certificate; without it (on loopback), TLS is not verified."""

    concurrent = True

    url: str
    ca: PurePosixPath | None = None

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        """Return one curl command, since startup is the main cost, that probes all URLs in parallel."""
        probes = joined((fact._probe(number) for number, fact in enumerate(facts)), " --next ")
        return sh(t"curl --disable --parallel --parallel-immediate {probes}")

    def _probe(self, number: int) -> Script:
        trust = sh(t"--cacert {self.ca}") if self.ca else sh(t"--insecure")
        form = f"answer {number} %{{http_code}} %{{time_total}} %{{errormsg}}\n"
        return sh(
            t"--silent --noproxy '*' --output /dev/null --max-time {scaled(REQUEST_TIMEOUT)} {trust}"
            t" --write-out {form} {self.url}"
        )

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, HealthResult]:
        results = dict.fromkeys(facts, NOT_CHECKED)
        for line in output.decode(errors="replace").splitlines():
            if match := re.match(r"answer (\d+) (\d+) ([\d.,]+) ?(.*)", line):
                number, code, seconds, error = match.groups()
                results[facts[int(number)]] = HealthResult(int(code), float(seconds.replace(",", ".")), error)
        return results
