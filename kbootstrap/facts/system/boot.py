"""A host's current boot, and whether it needs a reboot."""

from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact

BOOT_ID = "/proc/sys/kernel/random/boot_id"
"""A file whose content changes with each boot (man 4 random)."""

REBOOT_MARKER = "/run/kbootstrap/reboot-due"
"""Marker file showing that a run requested a reboot. The reboot itself removes it, because /run is cleared."""

REQUIRED = "/run/reboot-required"
"""Marker file created by Debian packages that need a reboot, if update-notifier or unattended-upgrades, and with it the
kernel hook, is installed."""

KERNELS = "/boot"
"""The kernel directory. A kernel installed since the last boot requires a reboot, with or without a marker file."""
_STATISTICS = "/proc/stat"
"""The file that contains the boot time (man 5 proc)."""


@dataclass(frozen=True, slots=True)
class BootState:
    """Why a host needs a reboot: the kbootstrap `run` that requested one, if any, or its packages (`required`)."""

    run: str
    required: bool


@dataclass(frozen=True, slots=True)
class RebootDue(CommandFact[BootState]):
    """Whether the host needs a reboot."""

    @property
    def command(self) -> str:
        return f"""\
echo "run=$(cat {REBOOT_MARKER} 2>/dev/null)"
booted=$(sed -n 's/^btime //p' {_STATISTICS})
kernels=$(find {KERNELS} -maxdepth 1 -name 'vmlinu[xz]-*' -newerct "@$booted" 2>/dev/null)
[ ! -e {REQUIRED} ] && [ -z "$kernels" ] || echo required"""

    def value(self, output: bytes) -> BootState:
        lines = output.decode(errors="replace").splitlines()
        return BootState(next((line[4:] for line in lines if line.startswith("run=")), ""), "required" in lines)
