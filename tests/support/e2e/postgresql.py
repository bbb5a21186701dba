"""The StatefulSet of docs/how-to/backups.md, with an image of this machine's PostgreSQL."""

import hashlib
import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.e2e.places.images import layer
from tests.support.e2e.places.releases import ARCH

IMAGE = "kbootstrap.test/postgres:local"
_PAGE = Path(__file__).parents[3] / "docs/how-to/backups.md"
_COMMANDS = ("sh", "ls", "rm", "cp", "mv", "sync", "sleep", "cmp")
_START = '[ -e "$PGDATA" ] || initdb --data-checksums --no-sync; exec postgres -h 127.0.0.1 -k "$PGHOST"'
"""Like the official image, it creates a database if there is none."""


def documented_manifest() -> str:
    section = _PAGE.read_text().split("\n## PostgreSQL\n")[1]
    return re.sub(r"image: postgres:\S+", f"image: {IMAGE}", section.split("```yaml")[1].split("```")[0])


def image_archive() -> bytes:
    """Return the image as `docker save` writes it."""
    server = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
    if server is None:
        pytest.fail("PostgreSQL is missing: apt-get install postgresql")
    home = server.parents[1]
    binaries = [*home.glob("bin/*"), *(home / f"lib/{name}.so" for name in ("amcheck", "plpgsql", "dict_snowball"))]
    linked = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=False).stdout
    libraries = map(Path, re.findall(r"(/\S+) \(0x", linked))
    shared = (*Path("/usr/share/postgresql", home.name).rglob("*"), Path("/usr/share/zoneinfo/UTC"))
    files = {str(path)[1:]: path.read_bytes() for path in {*binaries, *libraries, *shared} if path.is_file()}
    files |= dict.fromkeys((f"bin/{name}" for name in _COMMANDS), Path("/bin/busybox").read_bytes())
    content = layer(files | {"etc/passwd": b"postgres:x:999:999::/:/bin/sh\n"})
    config = {
        "architecture": ARCH,
        "os": "linux",
        "config": {
            "Env": [f"PATH={home}/bin:/bin", "PGHOST=/dev/shm"],
            "Cmd": ["sh", "-ec", _START],
            "StopSignal": "SIGINT",
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(content).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    return layer(
        {
            "layer.tar": content,
            "config.json": json.dumps(config).encode(),
            "manifest.json": json.dumps(manifest).encode(),
        }
    )
