"""Steps that reboot a host when a reboot is due."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.boot import RebootDue, reboot_reasons_script
from kbootstrap.shell import sh
from kbootstrap.steps.step import Change, Paths, ServingStep, fingerprint

DELAY_SECONDS = 1
"""Delay that lets the requesting SSH session close cleanly."""

_ACCURACY = "AccuracySec=100ms"
"""By default a timer may be a minute late (man systemd.timer)."""

_REBOOT = sh(t"systemd-run --quiet --on-active={DELAY_SECONDS} --timer-property={_ACCURACY} systemctl reboot")

NO_REBOOT = sh(t"needs no reboot")
"""The message with which a change that may reboot its host says that it does not."""


@dataclass(frozen=True, slots=True)
class Reboot(ServingStep):
    """Reboots the host if that is `requested`, if a run has marked it for reboot, or if its packages require one."""

    requested: bool = field(default=False, kw_only=True)

    def needs(self) -> Sequence[Fact[Any]]:
        return (RebootDue(),)

    def serves(self, facts: Facts) -> bool:
        """Return True: rebooting a reachable host is always disruptive."""
        return True

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        due = facts[RebootDue()]
        if not (self.requested or due.run or due.reasons):
            return None
        return Change(
            title="reboot the host",
            script=_REBOOT,
            fingerprint=fingerprint("reboot"),
            diff=f"requested by run {due.run}" if due.run else "\n".join(due.reasons),
            disrupts=True,
            reboots=True,
        )


@dataclass(frozen=True, slots=True)
class RebootIfNeeded(Reboot):
    """Reboots the host if its updates require it. That is known only after they are installed, so the script decides.

    `updating` is whether an earlier step installs updates.
    """

    updating: bool

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        reasons = facts[RebootDue()].reasons
        if not (self.updating or reasons):
            return None
        return Change(
            title="reboot the host" if reasons else "reboot the host if the updates require it",
            script=sh(t"""\
reasons=$({reboot_reasons_script()})
[ -n "$reasons" ] || {{ tell {NO_REBOOT}; exit 0; }}
printf '%s\\n' "$reasons" | while read -r reason; do tell "rebooting: $reason"; done
{_REBOOT}"""),
            fingerprint=fingerprint("reboot if needed"),
            diff="\n".join(reasons),
            disrupts=True,
            reboots=True,
        )
