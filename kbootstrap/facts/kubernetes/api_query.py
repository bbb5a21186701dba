"""The base classes of facts that read the API. Those of one batch share a curl process and a connection."""

import shlex
from abc import abstractmethod
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, ClassVar, Self, TypeVar

from kbootstrap.facts.curl import CURL
from kbootstrap.facts.fact import Fact, scaled
from kbootstrap.facts.kubernetes.api import (
    LOCAL_SERVER,
    REQUEST_TIMEOUT,
    access_options,
    compressed,
    decompressed,
    items,
    parse_responses,
    retry_options,
    with_credentials,
    with_parameter,
)

T = TypeVar("T")

Items = Sequence[Mapping[str, Any]]

STATUS_TIMEOUT = 3
"""For the requests of `status`, which asks again if one is late."""

_END = "\x1e"
"""Follows each response. JSON has control characters only as escapes."""


@dataclass(frozen=True, slots=True)
class Get:
    """A GET of a path with optional parameters, which times out after `seconds` times `timeouts.scale`."""

    path: str
    accept: str = "application/json"
    seconds: int = REQUEST_TIMEOUT


def quick(*paths: str, accept: str = "application/json") -> tuple[Get, ...]:
    """Return requests with the timeout of `status`."""
    return tuple(Get(path, accept, STATUS_TIMEOUT) for path in paths)


class ApiQuery(Fact[T]):
    """A fact from requests that a control-plane host sends as the administrator.

    They are sent in the order of their timeouts, and the first that gets no response ends the batch. So an API that
    hangs costs one short timeout, and a long one is only for an apiserver that has just responded.
    """

    concurrent = True

    is_probe: ClassVar[bool] = False
    """Whether it asks the host's own apiserver, once. Otherwise it retries, and under kubeadm asks the endpoint."""

    @property
    @abstractmethod
    def requests(self) -> Sequence[Get]:
        """The requests. A subclass without parameters sets them as a class attribute."""

    @abstractmethod
    def value(self, output: bytes, now: datetime) -> T:
        """Parse the responses that have come, a line each. `now` is the host's time before the first request."""

    @property
    def batch(self) -> Hashable:
        return ApiQuery, self.is_probe

    @staticmethod
    def _in_order(facts: Sequence["ApiQuery[Any]"]) -> list[Get]:
        return sorted({request: None for fact in facts for request in fact.requests}, key=lambda get: get.seconds)

    @classmethod
    def script(cls, facts: Sequence[Self]) -> str:
        if not (requests := cls._in_order(facts)):
            return ""
        transfers = " --next ".join(map(cls._transfer, requests))
        curl = f"{CURL} --fail-early {transfers}"
        return "date +%s\n" + compressed(with_credentials(f"{LOCAL_SERVER}\n{curl}" if cls.is_probe else curl))

    @classmethod
    def _transfer(cls, request: Get) -> str:
        """`--next` resets curl's options, so each request repeats them."""
        limit = scaled(request.seconds)
        return (
            f"--silent --noproxy '*' --max-time {limit}{'' if cls.is_probe else retry_options(limit)}"
            f" {access_options(request.accept)}"
            f" --write-out '{_END}' \"$server\"{shlex.quote(with_parameter(request.path, 'pretty=0'))}"
        )

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, T]:
        seconds, _, rest = output.partition(b"\n")
        now = datetime.fromtimestamp(int(seconds or 0), UTC)
        bodies = dict(zip(cls._in_order(facts), decompressed(rest).split(_END.encode()), strict=False))
        return {fact: fact.value(b"".join(bodies.get(get, b"") for get in fact.requests), now) for fact in facts}


class ApiList(ApiQuery[T | None]):
    """A fact from one list. It is None if that failed, never empty: steps then remove nothing, and the run warns."""

    subject: ClassVar[str]
    """What is listed, for messages."""

    @abstractmethod
    def from_items(self, listed: Items) -> T:
        """Return the fact's value for the listed objects."""

    def value(self, output: bytes, now: datetime) -> T | None:
        response = next(parse_responses(output), None)
        return None if response is None else self.from_items(items(response))
