"""What a backup takes from the host besides etcd's data: the cluster's keys and its version."""

from __future__ import annotations

import mmap
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from kbootstrap.agent.backup.config import Config
from kbootstrap.agent.backup.tar import tar_stream
from kbootstrap.agent.files import content, digest, lines
from kbootstrap.agent.programs import ProgramError, stream
from kbootstrap.agent.storage.clock import Clock
from kbootstrap.agent.storage.names import cluster_uid, owner_tag
from kbootstrap.agent.system import read

_ENCRYPTED = re.compile(rb"k8s:enc:(?:secretbox|aescbc|aesgcm):v1:([\w.-]+):")


class Source:
    """A host of a cluster that kbootstrap manages."""

    remedy = "run `kbootstrap up`"
    """What repairs a damaged key file."""

    def __init__(self, config: Config) -> None:
        self.config, self.clock = config, Clock(config.clocks)

    def kubernetes(self) -> str:
        """Return the version of Kubernetes."""
        return self.config.kubernetes

    def tags(self) -> tuple[str, str]:
        """Return the `owner` and the `basis` of the backups' origin."""
        signers = [key.signer] if (key := self.config.key()) else []
        words = (self.kubernetes(), *sorted(read(self.config.recipients).splitlines()), *signers)
        basis = digest([*(f"{word}\n".encode() for word in words), self._key_material()])
        return owner_tag(cluster_uid(self.config.identity), self.config.fork), basis[:8]

    def require_data(self) -> None:
        """Raise Failure if etcd has lost the cluster's data. kbootstrap's own members do not start without it."""

    def collect_keys(self, archive: Path) -> None:
        """Write the keys to a tar archive. Raises Failure or OSError."""
        files = [path for path in self.config.keys if Path("/", path).exists()]
        archive.write_bytes(b"".join(tar_stream(Path("/"), files)))

    def unsettled_keys(self) -> str:
        """Say how the key files differ from those in use; empty if they do not, or the host has none."""
        config = self.config
        if not Path(config.key_digests).exists():
            return ""
        for line in read(config.key_digests).splitlines() or [""]:
            wanted, _, path = line.partition("  ")
            if not Path(path).is_file() or digest([content(path)]) != wanted:
                return f"{path or config.key_digests} is missing or was changed"
        if not (encryption := content(config.encryption)):
            return f"{config.encryption} is missing or empty"
        if content(config.running_encryption) not in (b"", encryption):
            return f"{config.encryption} differs from the running apiserver's configuration"
        return ""

    def key_problem(self, snapshot: Path) -> str:
        """Say why the host's keys may not restore a snapshot; empty if there is no such reason."""
        if not Path(self.config.key_digests).exists():
            return ""
        file = self.config.encryption
        return self.unsettled_keys() or self._missing_key(snapshot, content(file), file)

    def _key_material(self) -> bytes:
        sealed = content(self.config.sealed_digest).splitlines(keepends=True)
        return sealed[0] if sealed else content(self.config.key_digests) + content(self.config.encryption)

    def _missing_key(self, snapshot: Path, encryption: bytes, file: str) -> str:
        """Name a key of the Secrets that an EncryptionConfiguration lacks."""

        def unknown(matches: Iterable[re.Match[bytes] | None]) -> list[bytes]:
            names = {match[1] for match in matches if match}
            return sorted(name for name in names if not re.search(rb"(?<!\w)%s(?!\w)" % re.escape(name), encryption))

        with snapshot.open("rb") as database:
            if not unknown(_ENCRYPTED.finditer(mmap.mmap(database.fileno(), 0, prot=mmap.PROT_READ))):
                return ""
        # The file also has old revisions and free pages.
        seconds, query = self.config.hash_seconds, ("get", "--prefix", "--print-value-only", "/registry/secrets/")
        with suppress(ProgramError):
            values = stream((self.config.etcdctl, f"--command-timeout={seconds}s", *query), 2 * seconds)
            if names := unknown(map(_ENCRYPTED.match, lines(values))):
                return f"Secrets are encrypted with the key {names[0].decode()}, which {file} lacks"
        return ""
