"""Base root file systems, shared by all hosts of a kind and built once from this machine's package sources."""

import fcntl
import hashlib
import platform
import re
import shutil
from collections.abc import Iterable
from dataclasses import dataclass, field
from importlib.resources import as_file, files
from pathlib import Path
from tempfile import TemporaryDirectory

from kbootstrap.errors import LabError
from kbootstrap.events import Note, Sink
from kbootstrap.lab.command import run

PACKAGES = ("systemd", "systemd-sysv", "iproute2", "nftables", "procps", "kmod", "openssh-server", "sudo")
"""The packages of a bare host: those of Debian priority `important`, sshd, and sudo for non-root logins."""

_EXCLUDED = ("/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*")
_BUILD_SECONDS = 1800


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
    digest = hashlib.sha256(repr((suite, platform.machine(), PACKAGES, _EXCLUDED, _common_script(), recipe)).encode())
    base = cache / f"{recipe.name}-{digest.hexdigest()[:16]}"
    if not base.exists():
        cache.mkdir(parents=True, exist_ok=True)
        _build(base, suite, recipe, emit)
    return base


def _own_release() -> str:
    return platform.freedesktop_os_release().get("VERSION_CODENAME", "")


def _common_script() -> str:
    return (files(__package__) / "customize.sh").read_text()


def _build(base: Path, suite: str, recipe: Recipe, emit: Sink) -> None:
    with base.with_suffix(".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # inherited below, so an orphaned build holds it until it ends
        if base.exists():
            return
        emit(Note(f"building the base root of {recipe.name} hosts (Debian {suite}), once"))
        unfinished = base.with_suffix(".new")
        shutil.rmtree(unfinished, ignore_errors=True)
        command = [
            # Use a mount namespace, so that nothing stays mounted after a failure.
            *("unshare", "--mount", "--propagation", "private", "--"),
            *("mmdebstrap", "--quiet", "--mode=root", "--variant=minbase"),
            *(["--architectures=arm64", "--skip=check/qemu"] if recipe.arm64 else []),
            f"--include={','.join((*PACKAGES, *recipe.packages))}",
            *(f"--dpkgopt=path-exclude={path}" for path in _EXCLUDED),
            *([f"--essential-hook={recipe.before_install}"] if recipe.before_install else []),
            *(f"--customize-hook={script}" for script in (recipe.after_install, _common_script()) if script),
            *(suite, str(unfinished), "-"),
        ]
        with TemporaryDirectory() as work, as_file(files(__package__) / "arm64-user.sh") as script:
            emulator = ["sh", str(script), work] if recipe.arm64 else []
            run([*emulator, *command], stdin=apt_sources(suite), timeout=_BUILD_SECONDS, keep_fds=(lock.fileno(),))
        unfinished.rename(base)


def apt_sources(suite: str) -> str:
    """Return this machine's package sources for a release, in sources.list format.

    If it has none for that release, use the repositories of its own release.
    """
    form = "deb $(REPO_URI) $(RELEASE) $(COMPONENT)"
    lines = run(["apt-get", "indextargets", "--format", form, "Identifier: Packages"]).splitlines()
    found = _sources_for(suite, lines) or [
        re.sub(rf" {_own_release()}\b", f" {suite}", line) for line in _sources_for(_own_release(), lines)
    ]
    if not found:
        raise LabError(
            f"no package source for {suite or 'this system'} is configured",
            hint="lab hosts are built from this machine's package sources, which requires Debian or Ubuntu with apt",
        )
    return "\n".join(dict.fromkeys(found)) + "\n"


def _sources_for(suite: str, lines: Iterable[str]) -> list[str]:
    return [line for line in lines if line.split()[2] in (suite, f"{suite}-updates", f"{suite}-security")]
