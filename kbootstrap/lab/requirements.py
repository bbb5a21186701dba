"""What a lab needs from this machine. All of it is checked before anything is built."""

import os
import platform
import shutil
from collections.abc import Callable, Iterable

from kbootstrap.errors import LabError
from kbootstrap.lab import modules, network
from kbootstrap.lab.command import require_binaries
from kbootstrap.lab.spec import LabSpec


def require_machine(spec: LabSpec, others: Iterable[Callable[[], object]] = ()) -> None:
    """Raise one `LabError` that names everything that this machine lacks for a lab, and what the `others` raise."""
    checks: list[Callable[[], object]] = [require_root, lambda: _require_packages(spec), lambda: _require_modules(spec)]
    if shutil.which("ip"):
        checks.append(lambda: network.require_free(spec))
    errors: dict[str, LabError] = {}
    for check in (*checks, *others):
        try:
            check()
        except LabError as error:
            errors[error.message] = error
    if len(errors) == 1:
        raise next(iter(errors.values()))
    if errors:
        numbered = list(enumerate(errors.values(), start=1))
        raise LabError(
            "this machine is not ready for a lab:" + "".join(f"\n{n}. {error}" for n, error in numbered),
            hint="\n".join(f"{n}. {error.hint or error.output}" for n, error in numbered),
        )


def require_root() -> None:
    """Raise `LabError` unless this process runs as root."""
    if os.geteuid() != 0:
        raise LabError("managing a lab needs root privileges", hint="run the command with sudo, or as root")


def has_containers(spec: LabSpec) -> bool:
    """Whether any host of a lab uses this machine's kernel."""
    return any(host.vm is None for host in spec.hosts.values())


def _require_packages(spec: LabSpec) -> None:
    lacks_kmod = has_containers(spec) and modules.unloaded() and not modules.find_modprobe()
    require_binaries(vms={host.vm.arch for host in spec.hosts.values() if host.vm}, also=["kmod"] if lacks_kmod else [])


def _require_modules(spec: LabSpec) -> None:
    if has_containers(spec) and (modprobe := modules.find_modprobe()) and (names := modules.unavailable(modprobe)):
        raise LabError(
            f"the running kernel {platform.release()} has no {', '.join(names)}, neither built in nor as a module",
            hint="reboot if the kernel was upgraded; otherwise install the distribution's full kernel package",
        )
