"""Artifacts on a host: fetched, verified against their digest, installed atomically and kept next to older ones."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.binaries import DeliveredFile, DeliveredState, checksum_path
from kbootstrap.shell import sh
from kbootstrap.steps.step import Change, Paths, fingerprint

EXECUTABLE = 0o755


@dataclass(frozen=True, slots=True)
class ArtifactFile:
    """A step that installs an artifact at `path`. Its script calls `fetch DIGEST FILE`, which the runner provides."""

    artifact: Artifact
    path: PurePosixPath
    mode: int = EXECUTABLE

    def needs(self) -> Sequence[Fact[Any]]:
        return (DeliveredState(self.path),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if self.path in touched or facts[DeliveredState(self.path)] == DeliveredFile(self.artifact.sha256, self.mode):
            return None
        temporary, path = self.path.with_name(f".{self.path.name}.kbootstrap"), self.path
        note = checksum_path(self.path)
        script = sh(t"""\
mkdir -p {self.path.parent}; rm -f {note}
fetch {self.artifact.sha256} {temporary}
chmod {self.mode:04o} {temporary}
mv -fT {temporary} {path}
printf "%s %s\\n" {self.artifact.sha256} "$(stat -c "%s %Y" {path})" >{note}""")
        return Change(
            title=f"deliver {self.artifact.ref.name} {self.artifact.ref.version} to {self.path}",
            script=script,
            fingerprint=fingerprint("delivery", self.path, self.artifact.sha256, self.mode),
            diff=self.artifact.description,
            paths=frozenset({self.path}),
            artifact_digests=(self.artifact.sha256,),
        )
