"""The public keys of a cluster's backups off its hosts: in the inventory, and in this machine's state."""

import stat
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from kbootstrap.agent.storage.signatures import SIGNER, UNSIGNED, KeyFile
from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Note, Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.yaml.edit import read_raw_lines, replace_text
from kbootstrap.model.yaml.edit_signers import signers_entry, with_signers

_REMEMBERED = "backup-signers"


def known_signers(cluster: Cluster) -> frozenset[str]:
    """Return the signers that are known without a host. An inventory with signers has the last word on UNSIGNED."""
    listed = frozenset(cluster.settings.backup.signers)
    remembered = set().union(*map(_remembered, (cluster.name, *cluster.former_names)))
    return listed | (remembered - {UNSIGNED} if listed else remembered)


def signers_to_list(listed: Collection[str], key: KeyFile) -> list[str]:
    """Return the signers that an inventory should have; none if it has the current one, and may omit others."""
    return [] if key.signer in listed else [*dict.fromkeys((*listed, *key.trusted))]


def listing_signers(cluster: Cluster, key: KeyFile | None) -> Cluster:
    """Return the cluster with the inventory's text as `record_signers` leaves it."""
    with suppress(InvalidInput):
        if key and (signers := signers_to_list(cluster.settings.backup.signers, key)):
            return replace(cluster, inventory=with_signers(cluster.inventory, signers))
    return cluster


def record_signers(cluster: Cluster, key: KeyFile, emit: Sink) -> None:
    """Record the key that the hosts have. If the inventory cannot be edited, warn with the line to add."""
    with suppress(OSError, RuntimeError):  # no home directory, or a read-only one
        if new := {*key.trusted} - _remembered(cluster.name):
            state_dir(cluster.name).mkdir(mode=0o700, parents=True, exist_ok=True)
            with (state_dir(cluster.name) / _REMEMBERED).open("a") as file:
                file.write(f"\n{' '.join(sorted(new))}\n")
    if not (signers := signers_to_list(cluster.settings.backup.signers, key)):
        return
    try:
        if _write(cluster.file, signers):
            emit(Note(f"added the backups' public signing key to {cluster.file}: keep this version of the file"))
    except (InvalidInput, OSError, UnicodeError) as error:
        text = f"the inventory lacks the backups' public signing key, and cannot be edited: {error}"
        emit(Note(f"{text}; write this under `backup`: {signers_entry(signers)}", level="warning"))


def _write(file: Path | None, signers: list[str]) -> bool:
    """Edit the inventory's file, and return whether it has changed."""
    if file is None or not file.is_file():
        raise InvalidInput("it is not a file")
    if not file.stat().st_mode & stat.S_IWUSR:  # renaming another file over it would succeed
        raise InvalidInput(f"{file} is read-only")
    head, lines = read_raw_lines(file)
    text = "\n".join(lines)
    if (edited := with_signers(text, signers)) != text:
        replace_text(file, head + edited)
    return edited != text


def _remembered(name: str) -> set[str]:
    with suppress(OSError, RuntimeError, ValueError):
        words = (state_dir(name) / _REMEMBERED).read_text().split()
        return {word for word in words if word == UNSIGNED or SIGNER.fullmatch(word)}
    return set()
