"""Artifacts that are delivered to this machine."""

import hashlib
from pathlib import Path, PurePosixPath

from kbootstrap.artifacts.artifact import Artifact, ArtifactRef
from kbootstrap.engine.script import fetch_from_dir
from kbootstrap.steps.delivery import ArtifactFile

CONTENT = b"#!/bin/sh\necho tool\n"
SHA256 = hashlib.sha256(CONTENT).hexdigest()


def delivery(path: Path) -> ArtifactFile:
    return ArtifactFile(
        Artifact(ArtifactRef("tool", "1.0.0"), SHA256, len(CONTENT), Path("/cache")), PurePosixPath(path)
    )


def pushed(directory: Path, content: bytes = CONTENT) -> str:
    directory.mkdir(exist_ok=True)
    (directory / SHA256).write_bytes(content)
    return fetch_from_dir(str(directory)) + "\n"
