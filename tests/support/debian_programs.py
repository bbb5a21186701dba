"""Programs of Debian packages, without installing these: nothing is started or changed on this machine."""

import platform
import shutil
import subprocess
from pathlib import Path

from kbootstrap.artifacts.artifact import ARCHITECTURES
from kbootstrap.artifacts.deb.packages import fetch_packages
from kbootstrap.artifacts.store.cache import default_cache

UNPACK_SECONDS = 60


def unpacked(*names: str) -> Path:
    """A directory with the packages' files; it stays in the cache for as long as these versions are the newest."""
    here = Path("/var/lib/dpkg/status").read_text(encoding="utf-8").split("\n\n")
    others = [record for record in here if not record.startswith(tuple(f"Package: {name}\n" for name in names))]
    found = fetch_packages(
        names,
        release=platform.freedesktop_os_release()["VERSION_CODENAME"],
        arch=ARCHITECTURES[platform.machine()],
        installed={},
        cache=default_cache(),
        status="\n\n".join(others),
    )
    wanted = [deb for deb in found.debs if deb.ref.name in names]
    directory = default_cache().root / "test-tools" / "-".join(deb.sha256[:12] for deb in wanted)
    if not (directory / "complete").exists():
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        for deb in wanted:
            subprocess.run(["dpkg-deb", "--extract", deb.path, directory], check=True, timeout=UNPACK_SECONDS)
        (directory / "complete").touch()
    return directory
