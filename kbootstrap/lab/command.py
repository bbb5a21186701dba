"""Run local commands for the lab."""

import shutil
import subprocess
from collections.abc import Collection, Mapping, Sequence

from kbootstrap.errors import LabError

PACKAGES: Mapping[str, str] = {
    "ip": "iproute2",
    "mmdebstrap": "mmdebstrap",
    "ssh": "openssh-client",
    "systemd-nspawn": "systemd-container",
    "unshare": "util-linux",
}
"""The binaries that the lab needs, and the Debian packages that provide them."""

VM_PACKAGES: Mapping[str, Mapping[str, str]] = {
    "amd64": {"mke2fs": "e2fsprogs", "qemu-system-x86_64": "qemu-system-x86"},
    "arm64": {"mke2fs": "e2fsprogs", "qemu-system-aarch64": "qemu-system-arm"},
}
"""The additional binaries and packages that virtual machines need, by architecture."""


def require_binaries(*, vms: Collection[str], also: Collection[str] = ()) -> None:
    """Raise `LabError`, with the installation command, if a binary is missing.

    `vms` lists architectures, and `also` other packages that are missing.
    """
    needed = {**PACKAGES, **{binary: package for arch in vms for binary, package in VM_PACKAGES[arch].items()}}
    missing = sorted({package for binary, package in needed.items() if shutil.which(binary) is None}.union(also))
    if missing:
        raise LabError(
            f"the lab needs packages that are not installed: {', '.join(missing)}",
            hint=f"apt-get update; apt-get install --yes {' '.join(missing)}",
        )


def run(
    argv: Sequence[str], *, stdin: str = "", timeout: float = 30, keep_fds: Sequence[int] = (), check: bool = True
) -> str:
    """Run a command and return its stdout. Raises `LabError` if it fails or exceeds `timeout` seconds."""
    try:
        done = subprocess.run(
            argv, input=stdin, capture_output=True, text=True, timeout=timeout, check=False, pass_fds=keep_fds
        )
    except FileNotFoundError as error:
        raise LabError(f"{argv[0]} is not installed") from error
    except subprocess.TimeoutExpired as error:
        raise LabError(f"{argv[0]} timed out after {timeout:g} s", command=" ".join(argv)) from error
    if check and done.returncode != 0:
        output = (done.stderr or done.stdout).strip()
        raise LabError(f"{argv[0]} exited with {done.returncode}", command=" ".join(argv), output=output)
    return done.stdout
