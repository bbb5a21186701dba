"""restic repositories, and the host's records of them.

Each volume has a repository at each target that only this host writes. NAME.json beside it lists its complete
snapshots, and holds its password encrypted for the age recipients. Readers merge all files NAME.*json.
On the host, `current.TARGET` names the repository that receives a volume's backups, with its period and recipients.
"""

from __future__ import annotations

import os
import time
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path

from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import Json, content, digest, json_line, store
from kbootstrap.agent.programs import stream
from kbootstrap.agent.storage.names import cluster_uid
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.config import Config
from kbootstrap.agent.volumes.target import Target


class Repository:
    """The repository `VOLUME.ID` at a target. Methods raise Failure or OSError."""

    def __init__(self, target: Target, name: str) -> None:
        volume, _, suffix = name.rpartition(".")
        self.target, self.name, self.place = target, name, f"{target.path}/{name}"
        self.records = target.job.path("volumes", volume)
        self.password = self.records / f"password.{suffix}"
        self.damage_marker, self.last_check = Path(f"{self.password}.damaged"), Path(f"{self.password}.checked")

    def __str__(self) -> str:
        return f"{self.name} at {self.target.name}"

    @property
    def is_own(self) -> bool:
        """Whether this host has its password."""
        return os.path.isfile(self.password) and bool(content(self.password))

    def stream(self, *arguments: str, cwd: str | None = None) -> Iterator[bytes]:
        """Yield the output of a restic command."""
        return self.target.restic(self.place, self.password.read_bytes(), *arguments, cwd=cwd)

    def restic(self, *arguments: str) -> bytes:
        """Return the output of a restic command."""
        return b"".join(self.stream(*arguments))

    def unlock(self) -> None:
        """No other host writes it, so any lock is from a killed run."""
        if not self.target.is_append_only:
            with explained(f"{self.target.name} cannot be unlocked"):
                self.restic("unlock", "--remove-all")

    def index(self, **fields: object) -> Json:
        """Compose an index with these fields."""
        config = self.target.job
        with explained("the password cannot be encrypted"):
            age = ("age", *(f"--recipient={key}" for key in config.recipients))
            password = b64encode(b"".join(stream(age, 120, [self.password.read_bytes()]))).decode()
        owner = {"host": config.host, "cluster_uid": cluster_uid(config.identity)}
        return {"repository": self.name, **owner, "password": password, "snapshots": [], **fields}

    def write_index(self, index: Json, *, replaces: bool) -> None:
        """Replace the main index atomically, or add one under a new name."""
        target, file = self.target, self.target.work / "index"
        with explained(f"{target.name} cannot be written"):
            file.write_bytes(json_line(index))
            if replaces:
                target.call("copyto", "--ignore-times", file, f"{self.place}.json.new")
                target.call("moveto", "--ignore-times", f"{self.place}.json.new", f"{self.place}.json")
            else:
                stamp = f"{time.strftime('%Y%m%dT%H%M%S', time.gmtime())}-{time.time_ns() % 10**9:09}"
                target.call("copyto", file, f"{self.place}.{stamp}.json", RCLONE_INPLACE="true")


def today() -> int:
    """Return the number of the current day."""
    return int(time.time()) // 86400


def current_repository(target: Target, volume: str) -> Repository | None:
    """Return the repository that has received a volume's last backup."""
    repository = Repository(target, _current(target, volume)[0])
    return repository if repository.is_own else None


def open_repository(target: Target, volume: str) -> Repository:
    """Continue the current repository if possible, and otherwise start a new one."""
    # Nothing can be pruned inside an append-only repository, so it must end in order to expire.
    period, recipients = (
        time.strftime("%Y-%m", time.gmtime()) if target.is_append_only else "always",
        target.job.recipients,
    )
    name, its_period, *readers = _current(target, volume)
    repository = Repository(target, name)
    if "config" not in target.files(name) or not repository.is_own or repository.damage_marker.exists():
        repository = _create(target, volume)
    elif its_period != period or not readers or set(readers).difference(recipients):
        # A removed recipient knows the password. The new ones get it too, for the moments up to now.
        repository.write_index(repository.index(), replaces=False)
        repository = _create(target, volume)
    else:
        repository.unlock()
    with explained(f"{repository.records} cannot be written"):
        store(
            repository.records / f"current.{target.name}",
            f"{repository.name} {period} {' '.join(recipients)}\n".encode(),
        )
    return repository


def end_former_repositories(config: Config) -> None:
    """Take over the passwords of earlier releases. Their repositories end: nothing records who has had them."""
    for file in config.path("volumes").glob("*/password"):
        suffix = _suffix(file.read_bytes())
        for target in config.targets:
            store(file.with_name(f"current.{target}"), f"{file.parent.name}.{suffix} ended\n".encode())
        file.replace(f"{file}.{suffix}")


def _suffix(password: bytes) -> str:
    return digest([password])[:12]


def _current(target: Target, volume: str) -> list[str]:
    words = content(target.job.path("volumes", volume, f"current.{target.name}")).decode(errors="replace").split()
    return words if len(words) > 1 else [f"{volume}.none", "ended"]


def _create(target: Target, volume: str) -> Repository:
    password = b64encode(os.urandom(33)) + b"\n"
    repository = Repository(target, f"{volume}.{_suffix(password)}")
    with explained(f"its password cannot be stored in {target.job.state}"):
        repository.records.mkdir(parents=True, exist_ok=True)
        store(repository.password, password)
    try:
        repository.restic("init")
    except Failure as error:
        repository.password.unlink()
        raise Failure(f"{target.name} cannot be written: {error}") from error
    repository.last_check.write_text(f"{today()} 0\n")
    return repository
