"""systemd units, restarted when their input files have changed since they were started.

A digest of the inputs is recorded at each start, so there are no handlers to lose: after a run that died before the
restart, the next run does it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any, Literal

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import MARK, PathState
from kbootstrap.facts.system.units import STAMPS, UnitState, UnitStatus, inputs_digest
from kbootstrap.shell import Script, sh
from kbootstrap.steps.deletion import delete_replaceable
from kbootstrap.steps.effects import Restarts, Starts
from kbootstrap.steps.step import Change, Paths, ServingStep, Undo, fingerprint

STARTS_AT_BOOT = ("enabled", "alias", "static", "indirect", "generated")
"""The systemd states of a unit that is enabled, or that other units pull in."""

_EFFECTS: Mapping[str, type[Starts | Restarts]] = {"start": Starts, "restart": Restarts}


@dataclass(frozen=True, slots=True)
class Unit(ServingStep):
    """A step that keeps a systemd unit enabled and running, and restarts or reloads it when its `inputs` change.

    The inputs (unit file, configuration, certificates, the `current` link of its binary) are hashed just before each
    start, and the digest is stored as the unit's stamp. If a run dies between writing a file and restarting, the next
    run therefore still restarts the unit. A run that changes nothing restarts nothing.
    """

    name: str
    inputs: tuple[PurePosixPath, ...] = ()
    on_change: Literal["restart", "reload"] = "restart"
    wait: bool = True
    """Whether starting waits until the unit reports that it is ready."""
    faults: tuple[str, ...] = ()
    """Faults in the runtime state that the unit set up. A restart repairs them."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (self._state(),)

    def _state(self) -> UnitState:
        return UnitState(self.name, self.inputs)

    def serves(self, facts: Facts) -> bool:
        """Whether the unit is running, so that a restart would affect clients."""
        return facts[self._state()].active == "active"

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        now = facts[self._state()]
        outdated = self._outdated(now, touched)
        reasons = [
            *(() if now.running else (f"is {now.active or 'missing'}",)),
            *(() if now.enabled in STARTS_AT_BOOT else ("does not start at boot",)),
            *outdated,
        ]
        if not reasons:
            return None
        action = "start" if not now.running else self.on_change if outdated else "enable"
        return Change(
            title=f"{action} {self.name}",
            script=sh(t"systemctl enable --quiet {self.name}") if action == "enable" else self._script(now, action),
            fingerprint=fingerprint("unit", self.name, *self.inputs),
            diff=", ".join(reasons),
            disrupts=action == "restart",
            effects=frozenset({_EFFECTS[action](self.name)} if action in _EFFECTS else ()),
            undo=Undo() if action == "enable" else self._undo(now, action),
        )

    def _undo(self, now: UnitStatus, action: str) -> Undo | None:
        """The stamp is restored last: until the unit has restarted, the next run must take it for outdated."""
        script = sh(t"systemctl daemon-reload\n{self._restart(action)}\necho {now.stamp} >{STAMPS / self.name}")
        return Undo(script=script) if now.running else None

    def _outdated(self, now: UnitStatus, touched: Paths) -> Sequence[str]:
        """Return the reasons why the running unit is out of date."""
        changed = sorted(str(path) for path in self.inputs if path in touched)
        if changed:
            return (f"changed: {' '.join(changed)}",)
        if now.running and now.stamp != now.inputs:
            return ("its files have changed since it was started",)
        return self.faults if now.running else ()

    def _load_and_enable(self, now: UnitStatus) -> Script:
        """Return shell code that makes systemd load the unit from disk and enables it.

        A daemon-reload takes 0.1 s or more. Since systemd 246, a new unit is loaded on demand, unless it is running
        without its file. But systemd rescans its directories only if their mtime has changed, so it misses a file from
        the same clock tick as a concurrent scan. The unit is enabled offline, because systemd 255 and later would
        otherwise mark all units as needing a reload.
        """
        if now.active == "inactive" and not (now.loaded or now.enabled):
            return sh(t"""\
systemctl --root=/ enable --quiet {self.name}
case "$(systemctl show --property=LoadState,NeedDaemonReload --value {self.name})" in
  loaded?no) ;;
  *) systemctl daemon-reload ;;
esac""")
        # Enabling triggers a daemon-reload, so only an already enabled unit needs an explicit one.
        return (
            sh(t"systemctl daemon-reload")
            if now.enabled in STARTS_AT_BOOT
            else sh(t"systemctl enable --quiet {self.name}")
        )

    def _script(self, now: UnitStatus, action: str) -> Script:
        # Restart even if it was stopped: systemd may have started it with the old files in the meantime.
        return sh(t"""\
[ -d {STAMPS} ] || mkdir -p {STAMPS}
stamp=$({inputs_digest(self.inputs)})
{self._load_and_enable(now)}
{self._restart(action)}
printf "%s\\n" "$stamp" >{STAMPS / self.name}""")

    def _restart(self, action: str) -> Script:
        name, block = self.name, Script() if self.wait or action == "reload" else sh(t"--no-block ")
        return sh(t"""\
systemctl reset-failed {name} 2>/dev/null || true
if ! systemctl {block}{"reload" if action == "reload" else "restart"} {name}; then
  systemctl status --no-pager --lines=0 {name} >&2 || true
  journalctl --no-pager --output=cat --lines=20 --unit={name} >&2 || true
  exit 1
fi""")


@dataclass(frozen=True, slots=True)
class UnitAbsent:
    """A step that stops and disables a systemd unit, leaving its files in place."""

    name: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (UnitState(self.name),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        now = facts[UnitState(self.name)]
        if now.active in ("inactive", "failed") and now.enabled not in ("enabled", "enabled-runtime"):
            return None
        return Change(
            title=f"stop {self.name}",
            script=sh(t"systemctl disable --now --quiet {self.name}\nrm -f {STAMPS / self.name}"),
            fingerprint=fingerprint("unit-absent", self.name),
        )


@dataclass(frozen=True, slots=True)
class RetiredUnit:
    """An obsolete kbootstrap unit that must be removed, along with its files and directories.

    A unit of the same name whose `file` kbootstrap has not written is left alone. The unit file is removed last, so
    that an interrupted run can resume.
    """

    file: PurePosixPath
    others: tuple[PurePosixPath, ...] = ()

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.file),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if MARK.encode() not in facts[PathState(self.file)].content:
            return None
        name, files = self.file.name, (STAMPS / self.file.name, *self.others)
        return Change(
            title=f"remove {name}",
            script=sh(
                t"systemctl disable --now --quiet {name}\n{delete_replaceable(*files)}\n"
                # A unit that had to be killed would be listed as failed until the next boot.
                t"rm -f {self.file}\nsystemctl daemon-reload\n"
                t"systemctl reset-failed {name} 2>/dev/null || true"
            ),
            fingerprint=fingerprint("retired", self.file, *self.others),
            diff="\n".join(map(str, (self.file, *self.others))),
            paths=frozenset((self.file, *self.others)),
        )
