"""How often a list is gone through: what does so for each host takes a million steps with a thousand."""

from collections.abc import Iterator
from typing import Any


class Counted(tuple[Any, ...]):
    """A tuple that counts how often somebody looks through it."""

    looks = 0

    def __iter__(self) -> Iterator[Any]:
        self.looks += 1
        return super().__iter__()

    def __contains__(self, item: object) -> bool:
        self.looks += 1
        return super().__contains__(item)

    def index(self, *arguments: Any) -> int:
        self.looks += 1
        return super().index(*arguments)
