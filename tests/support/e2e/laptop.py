"""A stand-in for a Mac as the control machine: a Linux user without root who cannot execute the hosts' binaries.

Python reports the platform darwin/arm64, the cached binaries are on a noexec mount, and PATH has no apt, systemd or Go.
The "macOS builds" come from a mirror: they are scripts that run the Linux builds from another mount. The kernel and the
C library stay those of Linux.
"""

import hashlib
import os
import shlex
import shutil
import subprocess
import tarfile
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from kbootstrap.artifacts.archive import add_member
from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.backups.serving.etcd import ETCD_BINARIES
from tests.support.e2e.testbed import Testbed

CHECKOUT = Path(__file__).parents[3]
NOBODY = 65534
COMMANDS = ("sh", "cat", "rm", "sleep", "ssh")
"""All that is in PATH. macOS has each of them."""

_MAIN = """\
import os, platform
from kbootstrap.cli.main import main
if __name__ == "__main__":
    if not os.environ.get("REAL_PLATFORM"):
        platform.system, platform.machine = lambda: "Darwin", lambda: "arm64"
    main()
"""

# In its own mount namespace, root's home directory is replaced by a readable one with only Python and the checkout.
_LAUNCH = """\
#!/usr/bin/env -S unshare --mount sh -eu
cd {top}
mount --bind -o ro,noexec {cached} hosts
mount --bind -o ro {cached} native
for directory in {needed}; do
  mkdir -p "staged$directory"
  mount --bind -o ro "$directory" "staged$directory"
done
mkdir -p staged{root}
mount --rbind staged{root} {root}
cd home
ulimit -S -n 256
exec setpriv --reuid={user} --regid={user} --clear-groups env --ignore-environment HOME={top}/home PATH={top}/bin \\
  LANG=C.UTF-8 COLUMNS=200 NO_COLOR=1 PYTHONPATH={checkout} PYTHONPYCACHEPREFIX={top}/home/bytecode \\
  REAL_PLATFORM="${{REAL_PLATFORM:-}}" {python} {top}/main.py "$@"
"""


def publish_for_macos(mirror: Path, release: ReleaseSet, content: Callable[[ArtifactRef], bytes]) -> None:
    """Write kubectl, Helm and etcd to a mirror, under the names and in the formats of upstream's darwin/arm64 files."""

    def place(address: str) -> Path:
        (mirror / address).parent.mkdir(parents=True, exist_ok=True)
        return mirror / address

    def list_digest(file: Path, name: str) -> None:
        file.with_name(name).write_text(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n")

    kubectl = place(f"dl.k8s.io/release/v{release.kubernetes}/bin/darwin/arm64/kubectl")
    kubectl.write_bytes(content(release.ref("kubectl")))
    list_digest(kubectl, "kubectl.sha256")

    helm = place(f"get.helm.sh/helm-v{release.ref('helm').version}-darwin-arm64.tar.gz")
    with tarfile.open(helm, "w:gz") as tar:
        add_member(tar, "darwin-arm64/helm", content(release.ref("helm")))
    list_digest(helm, f"{helm.name}.sha256sum")

    etcd = place(f"github.com/etcd-io/etcd/releases/download/v{release.etcd}/etcd-v{release.etcd}-darwin-arm64.zip")
    with zipfile.ZipFile(etcd, "w") as archive:
        for name in ETCD_BINARIES:
            archive.writestr(f"{etcd.stem}/{name}", content(release.ref(name)))
    list_digest(etcd, "SHA256SUMS")


@contextmanager
def laptop(testbed: Testbed, *releases: ReleaseSet) -> Iterator[Testbed]:
    """Yield the testbed as the stand-in operates it, with a copy of the inventory in the user's home directory."""
    with TemporaryDirectory(prefix="kbootstrap-laptop-") as name:
        top, cached = Path(name), default_cache().root / "sha256"
        top.chmod(0o755)
        for directory in ("hosts", "native", "bin", "home"):
            (top / directory).mkdir()
        for command in COMMANDS:
            (top / "bin" / command).symlink_to(shutil.which(command) or command)

        def script(ref: ArtifactRef) -> bytes:
            digest = get_artifacts([ref], SourceSettings(), default_cache())[ref].sha256
            return f'#!/bin/sh\nexec {top}/native/{digest} "$@"\n'.encode()

        for release in releases:
            publish_for_macos(top / "mirror", release, script)
        own = top / "home/.cache/kbootstrap/artifacts"
        (own / "sha256").mkdir(parents=True)
        shutil.copy(cached.with_name("index.json"), own)
        for file in cached.iterdir():
            (own / "sha256" / file.name).symlink_to(top / "hosts" / file.name)
        shutil.copytree(testbed.lab.user_dir, top / "home" / testbed.lab.user_dir.relative_to(Path.home()))

        (top / "main.py").write_text(_MAIN)
        program, python = top / "kbootstrap", testbed.program.with_name("python")
        needed = sorted({CHECKOUT, python.parents[1], python.resolve().parents[1]})
        hidden = shlex.join(str(directory) for directory in needed if directory.is_relative_to(Path.home()))
        paths = {"top": top, "cached": cached, "checkout": CHECKOUT, "python": python, "root": Path.home()}
        program.write_text(_LAUNCH.format(**paths, needed=hidden, user=NOBODY))
        program.chmod(0o755)
        users = replace(testbed, directory=top / "home", program=program)
        users.write({})
        for path in (users.directory, *users.directory.rglob("*")):
            os.lchown(path, NOBODY, NOBODY)
        # In advance, because the inventory names no mirror.
        fetch = (
            "artifacts",
            "fetch",
            "--os=darwin",
            "--arch=arm64",
            "--source=release",
            f"--mirror=file://{top}/mirror",
        )
        for release in releases:
            names = ("kubectl", "helm", *ETCD_BINARIES)
            subprocess.run([program, *fetch, f"--kubernetes={release.kubernetes}", *names], check=True, timeout=300)
        yield users
