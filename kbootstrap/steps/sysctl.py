"""Kernel parameters."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.paths import PathState
from kbootstrap.facts.sysctls import SysctlSettings, SysctlValue, normalized, proc_path
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change, Paths, fingerprint, quote

EARLIER = PurePosixPath("/var/lib/kbootstrap/sysctls")
"""What parameters were before we set them, in a file of the same name for each of ours: a line `KEY VALUE` for each."""

_HEADER = "# Written by kbootstrap; changes here are overwritten.\n"


@dataclass(frozen=True, slots=True)
class Sysctls:
    """Kernel parameters in a file below /etc/sysctl.d, for every boot, and in force now.

    A parameter that the host does not have, or does not let anybody set, is left alone; so is one of `at_least` that
    is higher already. Where another file has a higher value for one of those, ours has that too.
    """

    path: PurePosixPath
    values: Mapping[str, str]
    at_least: frozenset[str] = frozenset()
    returned: frozenset[str] = frozenset()
    """Those that get their earlier value back when they are taken out; others keep theirs until the next boot."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (*self.file.needs(), PathState(self.earlier), SysctlSettings(), *map(SysctlValue, self.values))

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        written = replace(self, values=self._boot_values(seen)).file.diff(seen, touched)
        lines = (line.partition(" ") for line in seen[PathState(self.earlier)].content.decode().splitlines())
        was = {key: value for key, _, value in lines if value}
        left = {key: value for key, value in was.items() if key not in self.values}
        now = {key: seen[SysctlValue(key)] for key in self.values}
        wrong = {
            key: wanted
            for key, wanted in self.values.items()
            if now[key] is not None and not self.accepts(key, now[key] or "", wanted)
        }
        if written is None and not wrong and not left:
            return None
        ours = seen[PathState(self.path)].content.decode()
        new = [key for key in self.values if key in self.returned and key not in was and f"\n-{key} = " not in ours]
        return Change(
            title="set kernel parameters",
            script="\n".join(
                [
                    # First: once the file has a parameter, its value is taken for ours.
                    *(self._noted(key) for key in new),
                    *([written.script] if written else []),
                    *(f"{_set(key, value)}\n{self._forgotten(key)}" for key, value in left.items()),
                    # Also those that nobody could see: a module loaded just now may have brought them.
                    *(_set(key, self.values[key]) for key in self.values if key in wrong or now[key] is None),
                ]
            ),
            fingerprint=fingerprint("sysctls", self.path, *sorted(self.values.items())),
            diff="\n".join(
                [
                    *([written.diff] if written else []),
                    *(f"{key}: {now[key]} -> {wanted}" for key, wanted in wrong.items()),
                    *(f"{key}: {value} again" for key, value in left.items()),
                ]
            ),
            paths=written.paths if written else frozenset(),
        )

    def _boot_values(self, seen: Facts) -> dict[str, str]:
        """Our file is applied last, and must not lower a limit that another one raises."""
        values = dict(self.values)
        for other in seen[SysctlSettings()]:
            if other.key in self.at_least & values.keys() and self.accepts(other.key, other.value, values[other.key]):
                values[other.key] = other.value
        return values

    def accepts(self, key: str, value: str, wanted: str) -> bool:
        """Whether `value` satisfies what is `wanted` of a parameter."""
        return value == normalized(wanted) or (key in self.at_least and value.isdigit() and int(value) >= int(wanted))

    @property
    def earlier(self) -> PurePosixPath:
        """Where the values are that are given back."""
        return EARLIER / self.path.name

    def _noted(self, key: str) -> str:
        path = quote(proc_path(key))
        return (
            f"mkdir -p {quote(self.earlier.parent)}\n"
            f"[ ! -w {path} ] || printf '%s %s\\n' {quote(key)} \"$(head -n 1 {path})\" >>{quote(self.earlier)}"
        )

    def _forgotten(self, key: str) -> str:
        file, rest = quote(self.earlier), quote(f"{self.earlier}.new")
        return f"awk -v key={quote(key)} '$1 != key' {file} >{rest}\nmv {rest} {file}"

    @property
    def file(self) -> File:
        """The dash lets a boot go on where a parameter does not exist."""
        lines = (f"-{key} = {value}\n" for key, value in self.values.items())
        return File(self.path, "".join((_HEADER, *lines)).encode())


def _set(key: str, value: str) -> str:
    return f"[ ! -w {quote(proc_path(key))} ] || sysctl --quiet --write {quote(f'{key}={value}')}"
