"""The state of systemd units: whether they are running, enabled, and started with their current inputs."""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Self

from kbootstrap.facts.fact import Fact
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.shell import Script, joined, quote, sh

STAMPS = STATE_DIR / "stamps"
"""A file per unit: the digest of the unit's inputs, taken just before it was last started."""

STEADY_SECONDS = 60
"""A service that ran this long before exiting is not in a crash loop. kube-controller-manager exits when the API is
unavailable for a few seconds, and systemd restarts it."""

_NO_INPUTS = "none"
_MISSING = "missing"
_STARTED, _EXITED = "ExecMainStartTimestampMonotonic", "ExecMainExitTimestampMonotonic"
"""Timestamps in microseconds since boot; 0 if the event has not happened."""
_PROPERTIES = ("Id", "LoadState", "ActiveState", "SubState", "UnitFileState", "NeedDaemonReload", _STARTED, _EXITED)


@dataclass(frozen=True, slots=True)
class UnitStatus:
    """A systemd unit's status. `stamp` is the digest of its input files at its start, `inputs` their digest now."""

    loaded: bool
    active: str
    sub: str
    enabled: str
    needs_reload: bool
    stamp: str
    inputs: str
    ran_seconds: float = 0.0
    """How long the unit's process ran, if it has exited."""

    @property
    def running(self) -> bool:
        """Whether the unit is active or starting, and not in a crash loop."""
        if self.sub.startswith("auto-restart"):
            return self.ran_seconds >= STEADY_SECONDS
        return self.active in ("active", "activating", "reloading")


NO_UNIT = UnitStatus(False, "inactive", "dead", "", False, "", "")


@dataclass(frozen=True, slots=True)
class UnitState(Fact[UnitStatus]):
    """A systemd unit's state; `inputs` are the files whose change requires a restart."""

    unit: str
    inputs: tuple[PurePosixPath, ...] = ()

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        """Return a script that prints the units' states and input digests, using few processes for any number."""
        names = [fact.unit for fact in facts]
        inputs = joined(dict.fromkeys(quote(path) for fact in facts for path in fact.inputs), " ")
        lines = [
            sh(t"systemctl show --property={','.join(_PROPERTIES)} {names}"),
            sh(t"printf '\\n\\nstamps\\n'; cd {STAMPS} && grep -H '' {names} /dev/null"),
        ]
        if inputs:
            lines += [
                sh(t"printf '\\nlinks\\n'; find {inputs} -maxdepth 0 -type l -printf '%p\\t%l\\n'"),
                sh(t"printf '\\nfiles\\n'; find {inputs} -maxdepth 0 -type f -exec sha256sum {{}} +"),
            ]
        return joined(lines)

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, UnitStatus]:
        shown, _, rest = output.decode(errors="replace").partition("\nstamps\n")
        stamped, _, rest = rest.partition("\nlinks\n")
        links, _, files = rest.partition("\nfiles\n")
        # Match by position, not by Id: systemd reports an alias under the unit's real name.
        units = dict(zip((fact.unit for fact in facts), parse_properties(shown), strict=False))
        stamps = dict(line.partition(":")[::2] for line in stamped.splitlines())
        targets = dict(line.partition("\t")[::2] for line in links.splitlines())
        digests = {path: f"{digest}  -" for digest, _, path in (line.partition("  ") for line in files.splitlines())}
        return {
            fact: _parse_status(
                units.get(fact.unit), stamps.get(fact.unit, ""), _digest(fact.inputs, digests | targets)
            )
            for fact in facts
        }


def inputs_digest(inputs: Sequence[PurePosixPath]) -> Script:
    """Return a script that prints one digest of a unit's input files: their contents, or symlink targets (versions)."""
    if not inputs:
        return sh(t"echo {_NO_INPUTS}")
    return sh(
        t'set -- {inputs}; for f; do if [ -L "$f" ]; then readlink "$f"; elif [ -f "$f" ]; then sha256sum <"$f"; '
        t"else echo {_MISSING}; fi; done | sha256sum | cut -c1-64"
    )


def _digest(inputs: Sequence[PurePosixPath], digests: Mapping[str, str]) -> str:
    """Compute the same digest as `inputs_digest` from the gathered output."""
    if not inputs:
        return _NO_INPUTS
    lines = "".join(f"{digests.get(str(path), _MISSING)}\n" for path in inputs)
    return hashlib.sha256(lines.encode()).hexdigest()


def parse_properties(text: str) -> list[dict[str, str]]:
    """Parse the output of `systemctl show` into the properties of each unit."""
    return [dict(line.partition("=")[::2] for line in block.splitlines()) for block in text.strip().split("\n\n")]


def _parse_status(shown: dict[str, str] | None, stamp: str, inputs: str) -> UnitStatus:
    if shown is None:
        return NO_UNIT
    return UnitStatus(
        loaded=shown.get("LoadState") == "loaded",
        active=shown.get("ActiveState", ""),
        sub=shown.get("SubState", ""),
        enabled=shown.get("UnitFileState", ""),
        needs_reload=shown.get("NeedDaemonReload") == "yes",
        stamp=stamp,
        inputs=inputs,
        ran_seconds=max(0, int(shown.get(_EXITED, 0)) - int(shown.get(_STARTED, 0))) / 1_000_000,
    )
