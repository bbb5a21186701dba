"""A host's current boot, whether it is ending, and whether the host needs a reboot."""

from collections.abc import Iterable
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.python import ZIPAPP
from kbootstrap.resources import plain_script
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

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

OLD_PODS = "pods on a former containerd or runc"
"""The reason for a reboot after either has changed: a pod keeps its shim, and the isolation that runc gave it."""
_TASKS = "/run/containerd/io.containerd.runtime.v2.task/k8s.io"
"""Where containerd writes the config.json of each container when it starts it."""
_RUNTIMES = ZIPAPP.parents[1]

_REPLACED_CODE = r" ..x. .* /(usr|lib|lib64|bin|sbin)/.* \(deleted\)$"
"""A line of /proc/PID/maps for a binary or library that an update has replaced."""


@dataclass(frozen=True, slots=True)
class BootId(CommandFact[str]):
    """The ID of the host's current boot."""

    command = sh(t"cat {BOOT_ID}")

    def value(self, output: bytes) -> str:
        return output.decode(errors="replace").strip()


@dataclass(frozen=True, slots=True)
class ShuttingDown(CommandFact[bool]):
    """Whether the host's shutdown has begun.

    While kubelet delays it to stop the pods, systemd is still `running`, and only logind knows
    (man 5 org.freedesktop.login1).
    """

    concurrent = True
    command = sh(
        t"timeout {scaled(2)} systemctl is-system-running\n"
        t"timeout {scaled(2)} busctl --auto-start=no call org.freedesktop.login1 /org/freedesktop/login1"
        t" org.freedesktop.DBus.Properties Get ss org.freedesktop.login1.Manager PreparingForShutdown"
    )

    def value(self, output: bytes) -> bool:
        return not {b"stopping", b"v b true"}.isdisjoint(output.splitlines())


def reboot_reasons_script() -> Script:
    """Return shell code that prints a line for each reason why the host's updates need a reboot to take effect."""
    return plain_script(
        __package__,
        "reboot-reasons",
        required=REQUIRED,
        statistics=_STATISTICS,
        kernels=KERNELS,
        processes=_PROCESSES,
        replaced_code=_REPLACED_CODE,
        zipapp=ZIPAPP,
        tasks=_TASKS,
        containerd=_RUNTIMES / "containerd/current",
        runc=_RUNTIMES / "runc/current",
        old_pods=OLD_PODS,
    )


def runs_replaced_code(units: Iterable[str]) -> Script:
    """Return a shell test for whether an update has replaced the binary or a library of one of these services."""
    pids = sh(t"systemctl show --property=MainPID --value {[*units]}")
    return sh(t"grep -qsE '{_REPLACED_CODE}' $({pids} | sed 's|.*|{_PROCESSES}/&/maps|') /dev/null")


@dataclass(frozen=True, slots=True)
class BootState:
    """Why a host needs a reboot: the kbootstrap `run` that requested one, if any, and the `reasons` of its updates."""

    run: str
    reasons: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RebootDue(CommandFact[BootState]):
    """Whether the host needs a reboot."""

    @property
    def command(self) -> Script:
        return sh(t'run=; read -r run <{REBOOT_MARKER}; echo "run=$run"\n{reboot_reasons_script()}')

    def value(self, output: bytes) -> BootState:
        run, *reasons = output.decode(errors="replace").splitlines() or [""]
        return BootState(run.removeprefix("run="), tuple(reasons))
