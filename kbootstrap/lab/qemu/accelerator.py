"""Select the QEMU accelerator: hardware virtualization (KVM) if it works, otherwise emulation (TCG)."""

from contextlib import suppress
from pathlib import Path

from kbootstrap.errors import LabError
from kbootstrap.lab.command import run

KVM = "kvm"
TCG = "tcg,thread=multi,tb-size=512"
"""Emulation with a 512 MiB translation cache, allocated on demand. A control plane does not fit into 128 MiB (17 bytes
per byte of guest code): the cache was flushed 155 times in ten minutes of an `up`."""
EMULATED_CPU = "max,-erms,-la57,-smap,-smep,-umip"
"""The CPU model, without speed or security features that slow emulation: byte-wise copying (erms) takes three times as
long, and la57 adds a fifth page-table level to walk. Booting takes 27.6 s instead of 30.9 s."""
EMULATED_KERNEL_ARGS = "norandmaps tsc=reliable"
"""With fixed addresses, QEMU reuses its translations of shared libraries: curl starts in 0.11 s instead of 0.24 s.
A guest with several CPUs would distrust the TSC, and read an emulated HPET for every timestamp."""

_DEVICE = Path("/dev/kvm")
_PROBE_SECONDS = 10
"""Timeout for the KVM test. A working kernel takes less than 2 s to find that it has no root file system."""
_NO_ROOT_PANIC = "Unable to mount root fs"


def accelerator(kernel: Path) -> str:
    """Return the value for QEMU's `-accel`. KVM is tested, because /dev/kvm may exist but not run a stock kernel."""
    if not _DEVICE.exists():
        return TCG
    command = [
        *("qemu-system-x86_64", "-nodefaults", "-no-user-config", "-display", "none", "-serial", "stdio"),
        *("-accel", KVM, "-cpu", "max", "-m", "256", "-no-reboot"),
        *("-kernel", str(kernel), "-append", "console=ttyS0 panic=-1"),
    ]
    with suppress(LabError):
        if _NO_ROOT_PANIC in run(command, timeout=_PROBE_SECONDS):
            return KVM
    return TCG
