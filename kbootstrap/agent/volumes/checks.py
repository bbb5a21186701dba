"""Reads repositories back. Later backups would reuse damaged data, so a damaged repository gets no more."""

from __future__ import annotations

import re
from collections.abc import Iterable

from kbootstrap.agent.batch import collected
from kbootstrap.agent.files import content
from kbootstrap.agent.programs import ProgramError
from kbootstrap.agent.system import Failure, log
from kbootstrap.agent.volumes.errors import printable
from kbootstrap.agent.volumes.repositories import Repository, current_repository, today
from kbootstrap.agent.volumes.target import Target

_DAMAGE = re.compile("repository contains errors|no key found|is damaged|invalid data returned")


def check_share(target: Target, volume: str) -> None:
    """Once a day, read the next share of a volume's current repository. Raises Failure."""
    if target.outage or not (repository := current_repository(target, volume)):
        return
    last = re.match(rb"(\d+) (\d+)", content(repository.last_check))
    day, share = map(int, last.groups()) if last else (0, 0)
    if day != today():
        share = share % target.job.shares + 1
        _check(repository, f"--read-data-subset={share}/{target.job.shares}")
        repository.last_check.write_text(f"{today()} {share}\n")


def verify(target: Target, volumes: Iterable[str], *, everything: bool) -> None:
    """Print `TARGET REPOSITORY [ERROR]` for these volumes, or for all repositories that this host has written."""
    try:
        names = {name[:-1] for name in target.files() if everything and name.endswith("/")}
    except Failure as error:
        log(f"{target.name} * {error}")
        return
    names.update(current.name for volume in volumes if (current := current_repository(target, volume)))
    for repository in (Repository(target, name) for name in sorted(names)):
        if repository.is_own:
            words = [target.name, repository.name]
            with collected(words):
                _check(repository, "--read-data")
            log(" ".join(words))


def _check(repository: Repository, option: str) -> None:
    repository.target.files(repository.name)
    try:
        repository.restic("--no-lock", "--no-cache", "check", option)
    except ProgramError as error:
        if not _DAMAGE.search(error.errors):
            raise Failure(f"{repository} cannot be checked: {error}") from error
        repository.target.files(repository.name)  # an outage is no damage
        lines = (line for line in error.errors.splitlines() if not re.search("^rclone: |retrying|^$", line))
        damage = printable(next(lines, ""))[:300]
        problems = [f"{repository} is damaged, so further backups go to a new repository: {damage}"]
        if not repository.damage_marker.exists():
            with collected(problems):
                repository.write_index(repository.index(damaged=True), replaces=False)
                repository.damage_marker.touch()
        raise Failure("; ".join(problems)) from error
