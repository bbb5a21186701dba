"""Lists of API objects with a bounded length, for `status`."""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from http import HTTPStatus
from typing import Self

from kbootstrap.facts.fact import pause
from kbootstrap.facts.kubernetes.api import items, last_json, with_parameter
from kbootstrap.facts.kubernetes.api_query import ApiQuery, Get, Items, quick

MAX_LISTED = 1000


@dataclass(frozen=True, slots=True)
class Listing:
    """The first objects of a list, and the host's time of the request."""

    items: Items = field(repr=False)
    is_complete: bool
    at: datetime


@dataclass(frozen=True, slots=True)
class ObjectList(ApiQuery[Listing | None]):
    """Up to `limit` objects of a `kind` from a query; None if that failed. Read on a control-plane host."""

    is_probe = True

    kind: str
    query: str
    limit: int = MAX_LISTED
    delay: int = 0
    """The seconds to wait before a second read."""

    @property
    def requests(self) -> Sequence[Get]:
        return quick(with_parameter(self.query, f"limit={self.limit}"))

    @property
    def batch(self) -> Hashable:
        """A long list may time out, and must not end the batch of the other facts."""
        return ObjectList, self.delay

    @classmethod
    def script(cls, facts: Sequence[Self]) -> str:
        return pause(facts[0].delay) + super(ObjectList, cls).script(facts)

    def value(self, output: bytes, now: datetime) -> Listing | None:
        response = last_json(output.decode(errors="replace"))
        if not isinstance(response, dict):
            return None
        if response.get("kind") == "Status":  # --runtime-config can disable a kind
            return Listing((), True, now) if response.get("code") == HTTPStatus.NOT_FOUND else None
        return Listing(items(response), not response.get("metadata", {}).get("continue"), now)
