"""The updates that a host's package manager would install."""

import re
from dataclasses import dataclass

MAX_LIST_AGE = 3 * 24 * 3600
"""Seconds after which package lists are too old to say that a host needs no update."""

QUERY_SECONDS = 5
"""How long `status` waits for the package manager, which usually needs a second."""

_INSTALL = re.compile(r"^Inst (\S+) (?:\[(\S+)\] )?\((\S+) .*?\[([\w-]+)\]\)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Update:
    """A package to install. `installed` is empty for a new package, such as a kernel that an update depends on."""

    name: str
    arch: str
    installed: str
    version: str
    security: bool


@dataclass(frozen=True, slots=True)
class Updates:
    """The pending updates of a host. They are unknown if there is an `error`."""

    packages: tuple[Update, ...] = ()
    held: tuple[str, ...] = ()
    """Packages with an update that is kept back: on hold, phased, or in need of another package's removal."""
    interrupted: bool = False
    """Whether an installation is unfinished."""
    list_age: int | None = None
    """Seconds since the host refreshed its package lists; None if that is unknown, or this run has refreshed them."""
    error: str = ""

    @property
    def has_old_lists(self) -> bool:
        """Whether there may be updates that the package lists do not have yet."""
        return (self.list_age or 0) > MAX_LIST_AGE

    @property
    def is_due(self) -> bool:
        """Whether there is anything to install."""
        return bool(self.packages) or self.interrupted


def parse_updates(text: str) -> Updates:
    """Parse the output of a distribution's query.

    It has a line `Inst NAME [OLD] (NEW [ARCH])` for each package, as apt prints it, and lines that start with `error`,
    `age`, `interrupted`, `security` and, last of all, `held`.
    """
    lines = text.splitlines()
    values = {key: rest.split() for key, _, rest in (line.partition(" ") for line in lines)}
    errors = "\n".join(line.removeprefix("error ") for line in lines if line.startswith("error "))
    return Updates(
        packages=tuple(
            Update(name.partition(":")[0], arch, installed, version, name in values.get("security", ()))
            for name, installed, version, arch in _INSTALL.findall(text)
        ),
        held=tuple(values.get("held", ())),
        interrupted="interrupted" in values,
        list_age=int(values["age"][0]) if "age" in values else None,
        error=errors or ("" if "held" in values else "the package manager did not respond in time"),
    )
