"""The base class of facts that list objects in the API.

A list that has failed is None, never empty. Steps then remove nothing, and the run warns.
"""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, TypeVar

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.api import items, parse_responses

T = TypeVar("T")

Items = Sequence[Mapping[str, Any]]


class ApiList(CommandFact[T | None]):
    """A fact from one list request. Its value is None if the request failed, so that it is not taken for empty."""

    concurrent = True

    subject: ClassVar[str]
    """What is listed, for messages."""

    @abstractmethod
    def from_items(self, listed: Items) -> T:
        """Return the fact's value for the listed objects."""

    def value(self, output: bytes) -> T | None:
        response = next(parse_responses(output), None)
        return None if response is None else self.from_items(items(response))
