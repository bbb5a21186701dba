"""A lab host that is a virtual machine, with a disk and a port on the lab's bridge."""

import platform
from dataclasses import dataclass
from importlib.resources import as_file, files
from pathlib import Path, PurePosixPath

from kbootstrap.errors import LabError
from kbootstrap.lab.base import Recipe
from kbootstrap.lab.command import run
from kbootstrap.lab.contents import HostFile
from kbootstrap.lab.host import Boot, Host
from kbootstrap.lab.qemu.accelerator import EMULATED_CPU, EMULATED_KERNEL_ARGS, KVM
from kbootstrap.lab.spec import Hardware

_DISK = "8G"
"""The disk size. The image is sparse, so only written data takes space."""
_DISK_SECONDS = 300
_EMULATED_WEIGHT = 4
"""The CPU weight relative to other hosts: an emulated host takes at least ten times as long for the same work."""

_ARM64 = {"LAB_QEMU": "qemu-system-aarch64 -machine virt", "LAB_CONSOLE": "ttyAMA0", "LAB_CPU_MODEL": "cortex-a72"}
"""A CPU model without pointer authentication, which is slow to emulate."""

_NETWORK = PurePosixPath("etc/systemd/network/eth0.network")


def recipe(arch: str = "amd64") -> Recipe:
    """Return the base root recipe for virtual machines. Raises `LabError` if this system has no kernel for them."""
    if platform.machine() != "x86_64" or platform.freedesktop_os_release().get("ID") != "debian":
        raise LabError("virtual machines in a lab need Debian on x86_64", hint="omit --vm to use containers")
    before_install = files(__package__) / "before_install.sh"
    return Recipe(
        "vm" if arch == "amd64" else f"vm-{arch}",
        packages=("udev", "initramfs-tools", f"linux-image-cloud-{arch}"),
        before_install=before_install.read_text(),
        arm64=arch == "arm64",
    )


def kernel(base: Path) -> Path:
    """Return the kernel image in the root file system `base`. Raises `LabError` if there is none."""
    return _boot_file(base, "vmlinuz-*")


def _boot_file(base: Path, pattern: str) -> Path:
    files = sorted((base / "boot").glob(pattern))
    if not files:
        raise LabError(f"there is no {pattern} in {base}/boot", hint="remove that directory so that it is rebuilt")
    return files[-1]


@dataclass(frozen=True, slots=True)
class VirtualMachine(Host):
    """A lab host that runs as a QEMU virtual machine. Its disk is created from the root file system `base`."""

    base: Path
    accelerator: str
    hardware: Hardware

    def make_disk(self) -> None:
        """Create the VM's ext4 disk image. As in containers, the VM's default route leads nowhere (no ARP reply)."""
        network = (
            f"[Match]\nName=eth0\n\n[Network]\nAddress={self.address}\nLinkLocalAddressing=no\n\n"
            "[Route]\nDestination=0.0.0.0/0\nScope=link\n"
        )
        self.add(HostFile(_NETWORK, network))
        self.enable("systemd-networkd.service", "multi-user.target")
        self.enable("systemd-networkd-wait-online.service", "network-online.target")
        with as_file(files(__package__) / "make-disk.sh") as script:
            command = ("unshare", "--mount", "--propagation", "private", "--", "sh", str(script))
            run([*command, str(self.base), str(self.upper), str(self.directory / "disk"), _DISK], timeout=_DISK_SECONDS)

    def boot(self) -> Boot:
        """Return the boot settings. The kernel is loaded directly, to skip the boot loader."""
        emulated = self.accelerator != KVM
        environment = {
            "LAB_QEMU": "qemu-system-x86_64",
            "LAB_CONSOLE": "ttyS0",
            "LAB_KERNEL": str(kernel(self.base)),
            "LAB_INITRD": str(_boot_file(self.base, "initrd.img-*")),
            "LAB_ACCEL": self.accelerator,
            "LAB_CPU_MODEL": EMULATED_CPU if emulated else "max",
            "LAB_KERNEL_ARGS": EMULATED_KERNEL_ARGS if emulated else "",
            "LAB_MEMORY": str(self.hardware.memory),
            "LAB_CPUS": str(self.hardware.cpus),
            **(_ARM64 if self.hardware.arch == "arm64" else {}),
        }
        return Boot(__package__, "boot.sh", environment, weight=_EMULATED_WEIGHT if emulated else 1)
