"""Container images of this machine's programs."""

import hashlib
import json
import re
import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path

from tests.support.e2e.places.images import layer
from tests.support.e2e.places.releases import ARCH


def with_libraries(binaries: Iterable[Path], others: Iterable[Path]) -> dict[str, bytes]:
    """Return these files, and the libraries of the binaries, by their paths in an image."""
    binaries = [*binaries]
    linked = subprocess.run(["ldd", *binaries], capture_output=True, text=True, check=False).stdout
    loaders = map(Path, re.findall(r"^\s*(/\S+) \(0x", linked, re.MULTILINE))
    files = {str(path)[1:]: path for path in {*binaries, *loaders, *others}}
    # The image has no ld.so.cache, through which this machine may find a library in another directory.
    files |= {f"lib/{name}": Path(path) for name, path in re.findall(r"(\S+) => (/\S+)", linked)}
    return {name: path.read_bytes() for name, path in files.items() if path.is_file()}


def saved_image(name: str, files: Mapping[str, bytes], settings: Mapping[str, object]) -> bytes:
    """Return an image as `docker save` writes it."""
    content = layer(files)
    config = {
        "architecture": ARCH,
        "os": "linux",
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(content).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    return layer(
        {
            "layer.tar": content,
            "config.json": json.dumps(config).encode(),
            "manifest.json": json.dumps(manifest).encode(),
        }
    )
