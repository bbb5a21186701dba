"""The prober's configuration for one run, passed as JSON on its standard input."""

import json
from base64 import b64encode
from dataclasses import dataclass
from typing import Self

from kbootstrap.formats import from_value, to_value
from kbootstrap.kube.tls import Credentials
from kbootstrap.probes.throttle import MIN_RATE

RATE = 50.0
"""Maximum requests per second of a probe, which resolves a gap of 20 ms."""

REQUEST_TIMEOUT = 5.0
"""The request timeout in seconds: longer than any outage that a drill allows."""

COUNT_SECONDS = 0.25
"""Seconds between two counts of the application's replicas."""


KEEP_ALIVE_CONNECTIONS = 8
"""Connections of a keep-alive probe: enough to reach every apiserver behind a proxy and notice the loss of any."""

MAX_FULL_RATE_WRITES = 15_000
"""Objects after which a write probe slows down: five minutes at full rate, about 10 MB in etcd."""

SLOWDOWN = 10


@dataclass(frozen=True, slots=True)
class Target:
    """The destination of requests. `name` identifies it in failure reasons."""

    host: str
    port: int
    name: str = ""


@dataclass(frozen=True, slots=True)
class Probe:
    """One kind of request, sent up to `rate` times a second to its targets in round-robin order.

    `connections` is the number of keep-alive connections per target; with 0, each request opens a new one. With a
    `body` the request is a POST. In the body, `{name}` is replaced by a unique name (see `object_name`), and `{key}` by
    `prefix` plus that name in base64, as etcd's gateway expects keys. After `slow_after` writes the rate drops to a
    tenth, because the cluster must store all of them until the end. `credentials` override those of the run. Unless
    `strict`, the application's status is ignored, and only a proxy's report that no backend responds is a failure.
    """

    name: str
    targets: tuple[Target, ...]
    path: str
    connections: int = 0
    secure: bool = True
    body: str = ""
    rate: float = RATE
    slow_after: int = MAX_FULL_RATE_WRITES
    prefix: str = ""
    credentials: Credentials | None = None
    strict: bool = True
    throttled: bool = True
    """Whether every rate limit applies. If not, the probe is a constant load, unless the limit is below MIN_RATE."""

    def interval(self, serial: int, limit: float) -> float:
        """Return the seconds until the next request, at no more than `limit` requests a second if throttled."""
        rate = self.rate / (SLOWDOWN if self.body and serial >= self.slow_after else 1)
        return 1 / (min(limit, rate) if self.throttled or limit < MIN_RATE else rate)

    def content(self, serial: int) -> bytes:
        """Return the body of request number `serial`; empty for a GET."""
        name = object_name(self.name, serial)
        key = b64encode(f"{self.prefix}{name}".encode()).decode()
        return self.body.replace("{name}", name).replace("{key}", key).encode()


@dataclass(frozen=True, slots=True)
class ReplicaCount:
    """The settings for counting ready replicas: the API path of a pod list, fetched every `interval` seconds."""

    target: Target
    path: str
    interval: float = COUNT_SECONDS


@dataclass(frozen=True, slots=True)
class Watch:
    """The settings of an API watch on the list at `path`. It reconnects if no data arrives within `timeout` seconds.

    For comparison, Kubernetes HTTP/2 clients can be configured to ping after 5 s (HTTP2_READ_IDLE_TIMEOUT_SECONDS).
    """

    target: Target
    path: str
    timeout: float = 5.0


@dataclass(frozen=True, slots=True)
class Spec:
    """The prober's configuration. `samples` is the output file. The timeout applies to each request, in seconds.

    `limit` caps the requests per second of each probe until the prober receives another limit.
    """

    samples: str
    credentials: Credentials
    probes: tuple[Probe, ...]
    replicas: ReplicaCount | None = None
    watch: Watch | None = None
    timeout: float = REQUEST_TIMEOUT
    limit: float = RATE
    keep_resolution: bool = False
    """Whether to stay at MIN_RATE on saturated hosts."""

    def to_json(self) -> str:
        """Serialize the spec as one line of JSON."""
        return json.dumps(to_value(self))

    @classmethod
    def from_json(cls, text: str | bytes) -> Self:
        return from_value(cls, json.loads(text))


def object_name(probe: str, serial: int) -> str:
    """Return the name of the object that a probe's request number `serial` (from 0) creates."""
    return f"{probe}-{serial:07d}"
