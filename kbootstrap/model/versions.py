"""Version numbers and their ordering."""

import re
from dataclasses import dataclass
from typing import Self

API_VERSION = "kbootstrap/v1"
"""The `apiVersion` of the inventory format."""

_VERSION = re.compile(r"v?(\d{1,5})\.(\d{1,5})\.(\d{1,5})")


@dataclass(frozen=True, slots=True, order=True)
class Version:
    """A released version `major.minor.patch`; a leading `v` is accepted and dropped."""

    major: int
    minor: int
    patch: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `1.36.4` or `v1.36.4`. Raises ValueError for anything else."""
        match = _VERSION.fullmatch(text)
        if match is None:
            raise ValueError(f"{text!r} is not a version: expected three numbers such as 1.36.4")
        return cls(*(int(part) for part in match.groups()))

    @classmethod
    def search(cls, text: str) -> Self | None:
        """Return the first version in a text, such as an image's tag or the output of `--version`."""
        match = _VERSION.search(text)
        return cls.parse(match[0]) if match else None

    @property
    def series(self) -> str:
        """The version's `major.minor` part, e.g. `1.36`."""
        return f"{self.major}.{self.minor}"

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"
