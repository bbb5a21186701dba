"""A lab host that is a systemd container on overlayfs, with its own network namespace."""

import platform
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path, PurePosixPath

from kbootstrap.lab import cgroups, machine, network
from kbootstrap.lab.base import Recipe
from kbootstrap.lab.contents import HostFile
from kbootstrap.lab.host import Boot, Host
from kbootstrap.model.cluster import Role

_OUTSIDE_OVERLAY = ("containerd", "kubelet", "etcd")
"""Directories in /var/lib that are not on overlayfs, because containerd's overlay cannot be stacked on another."""

_OWN_DISK = "etcd"
"""The directory that is a dedicated disk. It can fill up without affecting other hosts, and no host waits for the
writes of another, as five etcd members on one disk would."""

_SERVICES = PurePosixPath("etc/systemd/system/system.slice.d/lab.conf")

_READ_ONLY = HostFile(
    PurePosixPath("etc/systemd/system/kbootstrap-lab.service.d/kernel.conf"),
    "[Service]\n"
    + "".join(
        f"ExecStart=-mount --bind --read-only /proc/sys/kernel/{name} /proc/sys/kernel/{name}\n"
        for name in ("unprivileged_bpf_disabled", "timer_migration")
    ),
)
"""Cilium sets these parameters, which belong to the whole machine; the first cannot be reset until it reboots."""

_WORKER_WEIGHT = 0.5
"""A worker's CPU weight relative to other hosts. With equal weights, starting pods starves etcd and the apiservers of
other hosts, which separate machines cannot do. With a quarter, a drill's requests through a worker wait for a CPU."""

_VAR = ("var", "var/upper", "var/work")
"""The directories of a host whose /var is a separate file system."""


def recipe() -> Recipe:
    """Return the base root recipe for containers, which depends on this machine's kernel."""
    customize = files(__package__) / "customize.sh"
    return Recipe("container", after_install=customize.read_text(), depends_on=platform.release())


@dataclass(frozen=True, slots=True)
class Container(Host):
    """A lab host that runs as a systemd-nspawn container. `base` is the lower layer of its root file system."""

    base: Path

    def make_disk(self) -> None:
        """Create the container's directories and its systemd CPU quota; overlayfs is mounted at boot.

        The quota applies to its services but not its pods: cgroup v1 rejects a pod whose limit is higher than that
        of a parent group.
        """
        quota = f"[Slice]\nCPUQuota={cgroups.cpu_limit()}00%\nCPUQuotaPeriodSec={cgroups.PERIOD_MS}ms\n"
        self.add(HostFile(_SERVICES, quota))
        self.add(_READ_ONLY)
        for directory in (
            "work",
            "root",
            *_OUTSIDE_OVERLAY,
            *(_VAR if self.lab.like(self.name) == "installer" else ()),
        ):
            (self.directory / directory).mkdir()

    def power_on(self, lock: int) -> None:
        """Mount the host's tmpfs disk for etcd, then boot the container if it is off."""
        machine.attach_disk(self.directory / _OWN_DISK)
        Host.power_on(self, lock)

    def boot(self) -> Boot:
        """Return the boot settings. Each boot gets a new network namespace and new mounts."""
        lab, second = self.lab.name, self.lab.second_address(self.name)
        environment = {
            "LAB_ADDRESS": self.address,
            "LAB_ADDRESS6": str(self.lab.ipv6(self.lab.hosts[self.name].address) or ""),
            "LAB_BASE": str(self.base),
            "LAB_ROUTE": self.lab.default_route(self.name),
            "LAB_SECOND_ADDRESS": str(second or ""),
            "LAB_SECOND_BRIDGE": network.SECOND_BRIDGE,
            "LAB_SECOND_MAC": network.mac_address(lab, f"{self.name}/2"),
            "LAB_SECOND_PORT": network.second_port(lab, self.name),
        }
        weight = _WORKER_WEIGHT if {*self.lab.hosts[self.name].roles} == {Role.WORKER} else 1
        return Boot(__package__, "boot.sh", environment, weight, limited=False)
