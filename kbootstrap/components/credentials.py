"""Lets a daemon use a renewed kubeconfig without a restart.

client-go reloads a certificate that is in a file, but not an embedded one. So each start of the daemon, and each
renewal, unpacks the kubeconfig into a copy in memory. The original stays one file that is replaced atomically.
"""

from pathlib import PurePosixPath

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.shell.scripts import source
from kbootstrap.steps.file import SharedFile

UNPACKED = PurePosixPath("/run/kube-credentials")
_SCRIPT = LIBEXEC / "unpack-kubeconfig"


def unpacker() -> SharedFile:
    """Write the script."""
    return SharedFile(_SCRIPT, source(_SCRIPT.name).encode(), 0o755)


def unpacked(kubeconfig: PurePosixPath) -> PurePosixPath:
    """Return the path of the copy that the daemon reads."""
    return UNPACKED / kubeconfig.name


def unpacked_files(kubeconfig: PurePosixPath) -> tuple[PurePosixPath, ...]:
    """Return the paths of the copy, and of its certificate and key."""
    return unpacked(kubeconfig), UNPACKED / f"{kubeconfig.name}.pem"


def unpack(kubeconfig: PurePosixPath) -> str:
    """Return the command that writes the copy."""
    return f"{_SCRIPT} {kubeconfig} {unpacked(kubeconfig)}"
