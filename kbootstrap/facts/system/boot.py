"""A host's current boot, and whether it needs a reboot."""

from collections.abc import Iterable
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.python import ZIPAPP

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
_PROCESSES = "/proc"

_REPLACED_CODE = r" ..x. .* /(usr|lib|lib64|bin|sbin)/.* \(deleted\)$"
"""A line of /proc/PID/maps for a binary or library that an update has replaced."""


def reboot_reasons_script() -> str:
    """Return shell code that prints a line for each reason why the host's updates need a reboot to take effect.

    Only system services count: containers have their own libraries, SSH sessions end by themselves, and the agent
    can be restarted at any time.
    """
    return f"""\
[ ! -e {REQUIRED} ] || echo "{REQUIRED} exists"
booted=$(sed -n 's/^btime //p' {_STATISTICS})
find {KERNELS} -maxdepth 1 -name 'vmlinu[xz]-*' -newerct "@$booted" -printf 'new kernel %f\\n' 2>/dev/null || :
root=$(sed -n '/^0::\\|:name=systemd:/ s|/init.scope$||p' {_PROCESSES}/1/cgroup 2>/dev/null | head -n 1)
service="^$root/system[.]slice/\\([^/]*[.]slice/\\)*[^/]*[.]service\\$"
maps=$(grep -sl "$service" {_PROCESSES}/[0-9]*/cgroup | sed 's/cgroup$/maps/')
commands=$(grep -slE '{_REPLACED_CODE}' $maps /dev/null | sed 's/maps$/cmdline/')
groups=$(for file in $commands; do grep -qsF {ZIPAPP} "$file" || echo "${{file%cmdline}}cgroup"; done)
grep -sh "$service" $groups /dev/null | sed 's|.*/||; s/[.]service$//' | grep -vE '^sshd?(@|$)' | sort -u |
  awk '{{ units = units (NR > 1 ? ", " : "") $0 }} END {{ if (NR) print "old libraries or binaries in " units }}'"""


def runs_replaced_code(units: Iterable[str]) -> str:
    """Return a shell test for whether an update has replaced the binary or a library of one of these services."""
    pids = f"systemctl show --property=MainPID --value {' '.join(units)}"
    return f"grep -qsE '{_REPLACED_CODE}' $({pids} | sed 's|.*|{_PROCESSES}/&/maps|') /dev/null"


@dataclass(frozen=True, slots=True)
class BootState:
    """Why a host needs a reboot: the kbootstrap `run` that requested one, if any, and the `reasons` of its updates."""

    run: str
    reasons: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RebootDue(CommandFact[BootState]):
    """Whether the host needs a reboot."""

    @property
    def command(self) -> str:
        return f'echo "run=$(cat {REBOOT_MARKER} 2>/dev/null)"\n{reboot_reasons_script()}'

    def value(self, output: bytes) -> BootState:
        run, *reasons = output.decode(errors="replace").splitlines() or [""]
        return BootState(run.removeprefix("run="), tuple(reasons))
