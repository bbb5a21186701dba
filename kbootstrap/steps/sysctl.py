"""A step that sets and persists kernel parameters (sysctls) on a host."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import STATE_DIR, PathState
from kbootstrap.facts.system.sysctls import SysctlSettings, SysctlValue, normalize_value, proc_path
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.steps.effects import SetsSysctls
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change, Paths, Undo, fingerprint

ORIGINALS = STATE_DIR / "sysctls"
"""Directory of the original parameter values: one file per managed file, with the same name and `KEY VALUE` lines."""

_HEADER = "# Written by kbootstrap; changes here are overwritten.\n"


@dataclass(frozen=True, slots=True)
class Sysctls:
    """Kernel parameters, applied now and persisted in a file under /etc/sysctl.d.

    Parameters that are missing or read-only on the host are skipped, as are those in `at_least` that are already
    higher. If another file sets a higher value for one of `at_least`, this file uses that value too.
    """

    path: PurePosixPath
    values: Mapping[str, str]
    at_least: frozenset[str] = frozenset()
    restore_on_removal: frozenset[str] = frozenset()
    """Parameters reset to their original value when removed. Others keep their value until the next boot."""
    configured: frozenset[str] = frozenset()
    """The parameters whose values are the inventory's."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (*self.file.needs(), PathState(self.originals_path), SysctlSettings(), *map(SysctlValue, self.values))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        written = replace(self, values=self._boot_values(facts)).file.diff(facts, touched)
        lines = (line.partition(" ") for line in facts[PathState(self.originals_path)].content.decode().splitlines())
        originals = {key: value for key, _, value in lines if value}
        removed = {key: value for key, value in originals.items() if key not in self.values}
        now = {key: facts[SysctlValue(key)] for key in self.values}
        wrong = {
            key: wanted
            for key, wanted in self.values.items()
            if now[key] is not None and not self.accepts(key, now[key] or "", wanted)
        }
        if written is None and not wrong and not removed:
            return None
        ours = facts[PathState(self.path)].content.decode()
        unrecorded = (key for key in self.values if key in self.restore_on_removal and key not in originals)
        # Record first: once a parameter is in the file, its value is assumed to be ours.
        script = [self._save_original(key) for key in unrecorded if f"\n-{key} = " not in ours]
        diff = []
        if written:
            script.append(written.script)
            diff.append(written.diff)
        script += (sh(t"{_set(key, value)}\n{self._forget_original(key)}") for key, value in removed.items())
        # Include parameters that were missing: a module loaded since then may have added them.
        script += (_set(key, value) for key, value in self.values.items() if key in wrong or now[key] is None)
        diff += (f"{key}: {now[key]} -> {wanted}" for key, wanted in wrong.items())
        diff += (f"{key}: restore {value}" for key, value in removed.items())
        lines_now = {key: f"\n-{key} = {value}\n" for key, value in self._boot_values(facts).items()}
        changed = (*(key for key in sorted(self.configured) if lines_now[key] not in ours), *removed)
        return Change(
            title="set kernel parameters",
            script=joined(script),
            fingerprint=fingerprint("sysctls", self.path, *sorted(self.values.items())),
            diff="\n".join(diff),
            paths=written.paths if written else frozenset(),
            effects=frozenset({SetsSysctls(changed)} if changed and ours else ()),
            undo=Undo(frozenset({self.path, self.originals_path}), save=joined(map(_save, (*wrong, *removed)))),
        )

    def _boot_values(self, facts: Facts) -> dict[str, str]:
        """Return the sysctl values to persist, keeping other files' higher limits: kbootstrap's file loads last."""
        values = dict(self.values)
        for other in facts[SysctlSettings()]:
            if other.key in self.at_least & values.keys() and self.accepts(other.key, other.value, values[other.key]):
                values[other.key] = other.value
        return values

    def accepts(self, key: str, value: str, wanted: str) -> bool:
        """Whether `value` satisfies the `wanted` value of a parameter."""
        return value == normalize_value(wanted) or (
            key in self.at_least and value.isdigit() and int(value) >= int(wanted)
        )

    @property
    def originals_path(self) -> PurePosixPath:
        """The file on the host that stores the values that sysctls had before kbootstrap changed them."""
        return ORIGINALS / self.path.name

    def _save_original(self, key: str) -> Script:
        path = proc_path(key)
        return sh(
            t"mkdir -p {self.originals_path.parent}\n"
            t"[ ! -w {path} ] || printf '%s %s\\n' {key} \"$(head -n 1 {path})\" >>{self.originals_path}"
        )

    def _forget_original(self, key: str) -> Script:
        file, rest = self.originals_path, f"{self.originals_path}.new"
        return sh(t"awk -v key={key} '$1 != key' {file} >{rest}\nmv {rest} {file}")

    @property
    def file(self) -> File:
        """The step that writes the sysctl.d file. A dash before each key makes boot ignore a missing parameter."""
        lines = (f"-{key} = {value}\n" for key, value in self.values.items())
        return File(self.path, "".join((_HEADER, *lines)).encode())


def _save(key: str) -> Script:
    """Return shell code that prints the command that restores a parameter's present value."""
    path, command = proc_path(key), f"sysctl --quiet --write {quote(key)}='%s'\\n"
    return sh(t'[ ! -w {path} ] || printf {command} "$(head -n 1 {path})"')


def _set(key: str, value: str) -> Script:
    return sh(t"[ ! -w {proc_path(key)} ] || sysctl --quiet --write {f'{key}={value}'}")
