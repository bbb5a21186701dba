"""Base root file systems, shared by all hosts of a kind and built once from this machine's package sources."""

import fcntl
import hashlib
import platform
import shlex
import shutil
from dataclasses import dataclass, field
from importlib.resources import as_file, files
from pathlib import Path
from tempfile import TemporaryDirectory

from kbootstrap.artifacts.artifact import local_platform
from kbootstrap.artifacts.deb import sources
from kbootstrap.errors import LabError
from kbootstrap.events import Note, Sink
from kbootstrap.lab.command import run

PACKAGES = ("systemd", "systemd-sysv", "iproute2", "nftables", "procps", "kmod", "openssh-server", "sudo")
"""The packages of a bare host: those of Debian priority `important`, sshd, and sudo for non-root logins."""

_EXCLUDED = ("/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*")
_SHARED_SETTINGS = ("http", "https", "ForceIPv4", "Check-Valid-Until", "Check-Date")
"""The last two are turned off on a machine whose mirror is a snapshot."""
_BUILD_SECONDS = 1800
_ERROR_LINES = 20
_REMOVE_SOURCES = 'rm -f "$1"/etc/apt/sources.list.d/*.sources'


@dataclass(frozen=True, slots=True)
class Recipe:
    """How to customize the base root file system of a kind of lab host. The scripts get its path as first argument.

    A recipe's `repr` is part of the file system's digest: renaming the class or a field rebuilds all of them.
    """

    name: str
    packages: tuple[str, ...] = ()
    before_install: str = ""
    """Script to run when only the essential packages are installed."""
    after_install: str = ""
    """Script to run when all packages are installed."""
    depends_on: str = ""
    """Any other property of this machine that the root depends on."""
    arm64: bool = field(default=False, repr=False)
    """Whether the root is for an emulated arm64 host. Its `name` must then differ from that of a native one."""


def ensure_root(cache: Path, recipe: Recipe, emit: Sink, release: str | None = None) -> Path:
    """Return the base root file system in `cache` for a Debian release (default: this machine's); build it if needed.

    A build takes 20 s, or 60 s with a kernel; several minutes for arm64.
    """
    suite = release or _own_release()
    base = _path(cache, recipe, suite)
    if not base.exists():
        cache.mkdir(parents=True, exist_ok=True)
        _build(base, suite, recipe, emit)
    return base


def require_sources(cache: Path, recipe: Recipe, release: str | None) -> None:
    """Raise `LabError` if a base root file system is not in `cache` and this machine has no sources to build it."""
    suite = release or _own_release()
    if not _path(cache, recipe, suite).exists():
        apt_sources(suite)


def _path(cache: Path, recipe: Recipe, suite: str) -> Path:
    digest = hashlib.sha256(repr((suite, platform.machine(), PACKAGES, _EXCLUDED, _common_script(), recipe)).encode())
    return cache / f"{recipe.name}-{digest.hexdigest()[:16]}"


def _own_release() -> str:
    return sources.read_os_release().get("VERSION_CODENAME", "")


def _common_script() -> str:
    return (files(__package__) / "customize.sh").read_text()


def _build(base: Path, suite: str, recipe: Recipe, emit: Sink) -> None:
    with base.with_suffix(".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # inherited below, so an orphaned build holds it until it ends
        if base.exists():
            return
        emit(Note(f"building the base root of {recipe.name} hosts ({suite}), once"))
        unfinished = base.with_suffix(".new")
        shutil.rmtree(unfinished, ignore_errors=True)
        command = [
            # Use a mount namespace, so that nothing stays mounted after a failure.
            *("unshare", "--mount", "--propagation", "private", "--"),
            *("mmdebstrap", "--mode=root", "--variant=minbase"),
            *(["--architectures=arm64", "--skip=check/qemu"] if recipe.arm64 else []),
            f"--include={','.join((*PACKAGES, *recipe.packages))}",
            *(f"--dpkgopt=path-exclude={path}" for path in _EXCLUDED),
            *([f"--essential-hook={recipe.before_install}"] if recipe.before_install else []),
            *(f"--customize-hook={script}" for script in (recipe.after_install, _common_script()) if script),
            f"--customize-hook={_REMOVE_SOURCES}",
        ]
        listed = apt_sources(suite, "arm64" if recipe.arm64 else None)
        with TemporaryDirectory() as work, as_file(files(__package__) / "arm64-user.sh") as script:
            emulator = ["sh", str(script), work] if recipe.arm64 else []
            command = [*emulator, *command, _share_apt_settings(Path(work)), suite, str(unfinished), "-"]
            try:
                run(command, stdin=listed, timeout=_BUILD_SECONDS, keep_fds=(lock.fileno(),))
            except LabError as error:
                output = error.output or error.message
                for hook in filter(None, (recipe.before_install, recipe.after_install)):
                    output = output.replace(hook.strip(), "…")  # mmdebstrap repeats a failed script after its errors
                raise LabError(
                    f"mmdebstrap could not build the base root of {recipe.name} hosts ({suite})",
                    output="\n".join(output.splitlines()[-_ERROR_LINES:]),
                    hint=f"check that `apt-get update` works, and that this machine's distribution has {suite}",
                ) from error
        unfinished.rename(base)


def _share_apt_settings(work: Path) -> str:
    """Return the option that gives mmdebstrap the proxies, TLS settings and logins of this machine's apt.

    They may contain passwords, so they stay in the private directory `work`: --aptopt would copy them to the hosts.
    """
    file = work / "apt.conf"
    file.write_text(
        run(["apt-config", "dump", "--no-empty", *(f"Acquire::{name}" for name in _SHARED_SETTINGS)])
        + f'Dir::Etc::netrc "{sources.CONFIGURATION}/auth.conf";\n'
        + f'Dir::Etc::netrcparts "{sources.CONFIGURATION}/auth.conf.d";\n'
    )
    include = shlex.quote(f'#include "{file}";')
    return f'--setup-hook=echo {include} >>"$MMDEBSTRAP_APT_CONFIG"'


def apt_sources(suite: str, arch: str | None = None) -> str:
    """Return the distribution's package sources for mmdebstrap. Raises `LabError` if this machine has none."""
    entries = sources.distribution_sources(suite, arch or local_platform()[1])
    if not entries:
        raise LabError(
            f"no package source for {suite or 'this system'} is configured",
            hint=f"use Debian or Ubuntu, with a mirror of the distribution in {sources.CONFIGURATION}/sources.list.d",
        )
    return entries.replace("URIs: file:", "URIs: copy:")  # dpkg runs in the new root, which lacks the directory
