"""An object store on this machine: rclone's S3 server, backed by a directory that tests can inspect and damage."""

import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from tests.support.e2e.versions import lab_release

ACCESS_KEY, SECRET_KEY = "backup-robot", "not-a-secret-outside-of-tests"


def program() -> Path:
    """Return the hosts' rclone: that of Debian 12 has no S3 server."""
    ref = lab_release().ref("rclone")
    return get_artifacts([ref], SourceSettings(), default_cache())[ref].path


def bucket_target(store: ObjectStore, bucket: str, directory: Path) -> dict[str, Any]:
    """Create a bucket and return its backup target settings for the inventory in `directory`."""
    (store.directory / bucket).mkdir(parents=True)
    secret = directory / "s3-secret"
    secret.touch(mode=0o600)
    secret.write_text(SECRET_KEY)
    return {
        "type": "s3",
        "path": f"{bucket}/prod",
        "options": {"provider": "Other", "endpoint": store.url, "access_key_id": ACCESS_KEY},
        "secrets": {"secret_access_key": {"file": secret.name}},
    }


@dataclass(slots=True)
class ObjectStore:
    """A server at `address:port`; its buckets are the directories in `directory`."""

    directory: Path
    address: str
    port: int = 9321
    _process: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    @property
    def url(self) -> str:
        return f"http://{self.address}:{self.port}"

    def start(self) -> None:
        """Start the server and wait until it responds."""
        socket.create_server((self.address, self.port)).close()  # fails if the server of a killed run would respond
        options = [f"--addr={self.address}:{self.port}", f"--auth-key={ACCESS_KEY},{SECRET_KEY}", "--dir-cache-time=1s"]
        self._process = subprocess.Popen(
            [program(), "serve", "s3", "--config=", *options, self.directory],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        for _ in range(600):
            try:
                urllib.request.urlopen(self.url, timeout=1)
            except urllib.error.HTTPError:
                return  # it wants to know who asks
            except OSError:
                time.sleep(0.1)
        raise AssertionError("the object store does not answer")

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Make the server hang: its kernel still accepts connections."""
        assert self._process is not None
        self._process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        """Stop the server abruptly, as in a power loss."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None
