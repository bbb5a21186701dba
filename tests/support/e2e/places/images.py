"""The content of all registries, shaped like published images: several layers and architectures, named users."""

import gzip
import hashlib
import io
import json
import tarfile
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from threading import Lock
from typing import Any

from kbootstrap.artifacts.artifact import Artifact
from tests.support.contracts.cached import is_native
from tests.support.e2e.places.releases import ARCH
from tests.support.image_archive import read_config, read_file, read_layers

INDEX = "application/vnd.oci.image.index.v1+json"
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"

_BIND_SERVICE = {"SCHILY.xattr.security.capability": "\x01\0\0\x02\0\x04\0\0" + "\0" * 12}
"""What `setcap cap_net_bind_service=+ep` writes: version 2 with the effective bit, permitted 1 << 10."""
_USERS = {
    "etc/passwd": b"root:x:0:0::/root:/bin/false\nnonroot:x:65532:65532::/home/nonroot:/bin/false\n",
    "etc/group": b"root:x:0:\nnonroot:x:65532:\n",
}

Descriptor = dict[str, Any]


class Images:
    """Manifests and blobs in a directory. A cached image is converted when it is first requested."""

    def __init__(self, directory: Path, cached: Iterable[Artifact]) -> None:
        directory.mkdir()
        self._directory = directory
        self._cached = list(cached)
        self._tags: dict[str, str] = {}
        self._types: dict[str, str] = {}
        self._lock = Lock()

    def resolve(self, reference: str) -> str | None:
        """The digest of REGISTRY/REPOSITORY:TAG, if there is such an image."""
        with self._lock:
            for image in self._cached:
                if image.reference == reference and reference not in self._tags and is_native(image):
                    self._convert(reference, image.path)
            return self._tags.get(reference)

    def blob(self, digest: str) -> tuple[Path, str] | None:
        """The file and the media type of a blob or a manifest, if it exists."""
        return (self._directory / digest, self._types[digest]) if digest in self._types else None

    def add_image(self, reference: str, layers: Sequence[bytes], config: Mapping[str, Any]) -> None:
        """Publish an index. Its other entries, another architecture and an attestation, cannot be run."""
        base = layer(_USERS)
        manifests = [
            self._image("linux", "s390x", [base], config),
            self._image("linux", ARCH, [base, *layers], config),
            self._image("unknown", "unknown", [base], {}),
        ]
        self._tags[reference] = self._document(INDEX, manifests=manifests)["digest"]

    def add_chart(self, reference: str, metadata: Mapping[str, str], archive: bytes) -> None:
        """Publish a chart as `helm push` does."""
        config = self._store("application/vnd.cncf.helm.config.v1+json", json.dumps(metadata).encode())
        content = self._store("application/vnd.cncf.helm.chart.content.v1.tar+gzip", archive)
        self._tags[reference] = self._document(MANIFEST, config=config, layers=[content])["digest"]

    def _convert(self, reference: str, archive: Path) -> None:
        layers, config = read_layers(archive), read_config(archive)["config"]
        if "/coredns:" in reference and len(layers) == 1:  # built here: upstream's has a capability and a named user
            layers = [layer({"coredns": read_file(archive, "coredns")}, _BIND_SERVICE)]
            config["User"] = "nonroot:nonroot"
        self.add_image(reference, layers, config)

    def _image(self, system: str, arch: str, layers: Sequence[bytes], config: Mapping[str, Any]) -> Descriptor:
        platform = {"os": system, "architecture": arch}
        image = {**platform, "config": config, "rootfs": {"type": "layers", "diff_ids": list(map(_digest, layers))}}
        blobs = [self._store(LAYER, gzip.compress(one, compresslevel=0, mtime=0)) for one in layers]
        manifest = self._document(MANIFEST, config=self._store(CONFIG, json.dumps(image).encode()), layers=blobs)
        return {**manifest, "platform": platform}

    def _document(self, kind: str, **fields: object) -> Descriptor:
        return self._store(kind, json.dumps({"schemaVersion": 2, "mediaType": kind, **fields}).encode())

    def _store(self, kind: str, content: bytes) -> Descriptor:
        digest = _digest(content)
        if digest not in self._types:
            (self._directory / digest).write_bytes(content)
            self._types[digest] = kind
        return {"mediaType": kind, "digest": digest, "size": len(content)}


def layer(files: Mapping[str, bytes], attributes: Mapping[str, str] | None = None) -> bytes:
    """An uncompressed layer of executable files, with `attributes` as their PAX headers."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode, member.pax_headers = len(content), 0o755, attributes or {}
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def _digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"
