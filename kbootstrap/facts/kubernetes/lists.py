"""Lists of API objects with a bounded length, for `status`."""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Self

from kbootstrap.facts.fact import pause
from kbootstrap.facts.kubernetes.api import ApiFact
from kbootstrap.kube.requests import READ_CLOCK, ApiRequest, ApiResponse, Items, quick, with_parameter
from kbootstrap.shell import Script, sh

MAX_LISTED = 1000


@dataclass(frozen=True, slots=True)
class Listing:
    """The first objects of a list, and the host's time of the request."""

    items: Items = field(repr=False)
    is_complete: bool
    at: datetime


@dataclass(frozen=True, slots=True)
class ObjectList(ApiFact[Listing | None]):
    """Up to `limit` objects of a `kind` from a query; None if that failed. Read on a control-plane host."""

    kind: str
    query: str
    limit: int = MAX_LISTED
    delay: int = 0
    """The seconds to wait before a second read."""

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return quick(with_parameter(self.query, f"limit={self.limit}"))

    @property
    def batch(self) -> Hashable:
        """A long list may time out, and must not end the batch of the other facts."""
        return ObjectList, self.delay

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        wait = sh(t"{pause(facts[0].delay)}{READ_CLOCK}\n") if facts[0].delay else Script()
        return wait + super(ObjectList, cls).script(facts)

    def value(self, responses: Sequence[ApiResponse]) -> Listing | None:
        [response] = responses
        if not (response.ok or response.is_missing):  # --runtime-config can disable a kind
            return None
        return Listing(response.items, not response.body.get("metadata", {}).get("continue"), response.at)
